package textinput

import (
	"errors"
	"math"
	"math/big"
	"regexp"
	"strings"
	"time"
)

// ErrAmbiguous is the error for a number such as 1,500 or 1.000.
var ErrAmbiguous = errors.New("its separator could mark thousands or a fraction: write it without one")

var (
	errNumber = errors.New("not a whole number")
	errUnit   = errors.New("not a duration such as 500ms, 2s or 1min")

	quantity  = regexp.MustCompile(`^\+?((?:\d{1,30}(?:\.\d{1,30})?|\.\d{1,30})(?:e[+-]?\d{1,2})?)[\s\p{Zs}]*(\pL*)$`)
	grouped   = regexp.MustCompile(`^\+?\d{1,3}([_'\p{Zs}]\d{3})+\b`)
	notDigit  = regexp.MustCompile(`\D`)
	ambiguous = regexp.MustCompile(`^\+?[1-9]\d{0,2}[.,]\d{3}[\s\p{Zs}]*(ms\pL*|milli\pL*)?$`)
)

// timeUnits has the nanoseconds of each unit.
var timeUnits = map[string]uint64{
	"ms": 1e6, "msec": 1e6, "msecs": 1e6, "millis": 1e6, "millisecond": 1e6, "milliseconds": 1e6,
	"s": 1e9, "sec": 1e9, "secs": 1e9, "second": 1e9, "seconds": 1e9,
	"m": 60e9, "min": 60e9, "mins": 60e9, "minute": 60e9, "minutes": 60e9,
	"h": 3600e9, "hour": 3600e9, "hours": 3600e9,
}

// Number reads a whole number such as 1500, 1_500, 1500.0 or 1.5e3. It may end in one of the
// units, which maps lower-case names to factors.
func Number(text string, units map[string]uint64) (uint64, error) {
	text = strings.ToLower(Value(text))
	if ambiguous.MatchString(text) {
		return 0, ErrAmbiguous
	}
	text = grouped.ReplaceAllStringFunc(text, func(n string) string { return notDigit.ReplaceAllString(n, "") })
	parts := quantity.FindStringSubmatch(text)
	if parts == nil {
		return 0, errNumber
	}
	n, ok := new(big.Rat).SetString(parts[1])
	factor, known := units[parts[2]]
	if !ok || !known && parts[2] != "" {
		return 0, errNumber
	}
	if n.Mul(n, new(big.Rat).SetUint64(max(factor, 1))); !n.IsInt() || !n.Num().IsUint64() {
		return 0, errNumber
	}
	return n.Num().Uint64(), nil
}

// Duration reads a duration such as 250ms, 1.5 s, 2 minutes or 1m30s. A number alone has the
// given unit, and is an error if that is "".
func Duration(text, unit string) (time.Duration, error) {
	text = strings.ToLower(Value(text))
	if strings.TrimRight(text, "0123456789") != text && text != "0" {
		if unit == "" || strings.ContainsAny(text, "hms") {
			return 0, errUnit
		}
		text += unit
	}
	n, err := Number(text, timeUnits)
	if errors.Is(err, ErrAmbiguous) {
		return 0, err
	}
	if err == nil && n <= math.MaxInt64 {
		return time.Duration(n), nil
	}
	if d, err := time.ParseDuration(text); err == nil && d >= 0 {
		return d, nil
	}
	return 0, errUnit
}
