package settings

import (
	"cmp"
	"errors"
	"fmt"
	"math"
	"reflect"
	"strings"
	"time"

	"github.com/aiondb/aiondb-ha/internal/textinput"
)

// byteUnits are PostgreSQL's units of size. Its LSNs count bytes.
var byteUnits = map[string]uint64{"b": 1, "kb": 1 << 10, "kib": 1 << 10, "mb": 1 << 20, "mib": 1 << 20,
	"gb": 1 << 30, "gib": 1 << 30, "tb": 1 << 40, "tib": 1 << 40}

// fields stores every setting that names its field.
func (l *loader) fields(out *Settings) {
	for _, o := range Options() {
		if o.Field == "" {
			continue
		}
		field := strings.TrimPrefix(o.Field, "Node.") // as Config.Validate names it
		text := l.text(field, o.Name)
		if text == "" {
			continue
		}
		if err := o.store(o.in(out), text, out.Engine); err != nil {
			l.explain(field, err)
			l.origins[field] = alreadyReported
		}
	}
}

// in returns the field of a setting.
func (o Option) in(s *Settings) reflect.Value {
	field := reflect.ValueOf(s).Elem()
	for name := range strings.SplitSeq(o.Field, ".") {
		field = field.FieldByName(name)
	}
	return field
}

// Describe returns keys and values as they were understood, without secrets.
func (s Settings) Describe() (rows [][2]string) {
	derived := map[string]any{"bind-addr": s.Node.BindAddr, "advertise-addr": s.Node.AdvertiseAddr, "engine": s.Engine,
		"api-addr": s.APIAddr, "api-tls": s.APITLS, "data-addr": s.DataAddr, "role-command": s.RoleCommand,
		"log-level": s.LogLevel}
	for _, o := range Options() {
		value := derived[o.Name]
		if o.Field != "" && !o.Secret && !o.in(&s).IsZero() {
			value = o.in(&s).Interface()
		}
		if value != nil && value != "" {
			rows = append(rows, [2]string{o.FileKey(), fmt.Sprint(value)})
		}
	}
	return rows
}

// store parses text as the type of its field.
func (o Option) store(field reflect.Value, text string, engine Engine) (err error) {
	if o.Engine != "" && engine != "" && o.Engine != engine {
		return fmt.Errorf("it needs the engine %s: set %s", o.Engine, Option{Name: "engine"}.Env())
	}
	switch to := field.Addr().Interface().(type) {
	case *bool:
		*to, err = parseBool(text)
	case *[]string:
		*to = textinput.List(text)
	case *time.Duration:
		*to, err = o.parseDuration(text)
	default:
		if field.Kind() == reflect.String {
			field.SetString(o.word(text))
			return nil
		}
		var units map[string]uint64
		if o.Value == "BYTES" || o.Value == "LSNS" && engine == EnginePostgres {
			units = byteUnits
		}
		var n uint64
		n, err = o.parseNumber(text, units)
		field.Set(reflect.ValueOf(n).Convert(field.Type()))
	}
	return err
}

// word returns the usual spelling of a value, for a setting whose values are words.
func (o Option) word(text string) string {
	if o.Synonyms == nil {
		return text
	}
	text = strings.ToLower(text)
	return cmp.Or(o.Synonyms[text], text)
}

func parseBool(text string) (bool, error) {
	value, ok := textinput.Bool(text)
	if !ok {
		return false, fmt.Errorf("%q is neither true nor false", text)
	}
	return value, nil
}

func (o Option) parseNumber(text string, units map[string]uint64) (uint64, error) {
	n, err := textinput.Number(text, units)
	switch {
	case errors.Is(err, textinput.ErrAmbiguous):
		return 0, fmt.Errorf("%q: %w", text, err)
	case err == nil && n >= o.Min && n <= cmp.Or(o.Max, math.MaxUint64):
		return n, nil
	case o.Max == 0:
		return 0, fmt.Errorf("%q is not an integer of at least %d", text, o.Min)
	}
	return 0, fmt.Errorf("%q is not an integer from %d to %d", text, o.Min, o.Max)
}

func (o Option) parseDuration(text string) (time.Duration, error) {
	d, err := textinput.Duration(text, "ms")
	if err != nil {
		return 0, fmt.Errorf("%q: %w", text, err)
	}
	if _, err := o.parseNumber(fmt.Sprint(d.Milliseconds()), nil); err != nil || d%time.Millisecond != 0 {
		return 0, fmt.Errorf("%q is not a whole number of milliseconds from %d to %d", text, o.Min, o.Max)
	}
	return d, nil
}
