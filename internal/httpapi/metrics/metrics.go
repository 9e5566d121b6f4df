// Package metrics defines the metrics of a node, and writes them in the text format of Prometheus, so that a program
// that embeds a node needs no client library. Package exporter writes them in the binary.
package metrics

import (
	"bytes"
	"context"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"strconv"
	"strings"
)

// Sample is one value of a metric. The labels distinguish samples of one metric.
type Sample struct {
	Name   string // letters, digits and underscores, such as aiondb_ha_epoch
	Help   string // one line; the first sample of a metric provides it
	Type   string // counter, gauge or summary
	Value  float64
	Count  uint64 // of a summary: the number of observations, whose sum is Value
	Labels map[string]string
}

// Format returns the handler that answers a scrape with samples.
type Format func([]Sample) http.Handler

type formatKey struct{}

// WithFormat returns the context of a scrape that f answers instead of Text.
func WithFormat(ctx context.Context, f Format) context.Context {
	return context.WithValue(ctx, formatKey{}, f)
}

// FormatOf returns the argument of WithFormat, or nil.
func FormatOf(ctx context.Context) Format {
	f, _ := ctx.Value(formatKey{}).(Format)
	return f
}

// Text returns the samples, sorted by name and with sorted labels. It leaves out
// samples and labels with invalid names. The error lists the samples.
func Text(samples []Sample) ([]byte, error) {
	samples = slices.Clone(samples)
	slices.SortStableFunc(samples, func(x, y Sample) int { return strings.Compare(x.Name, y.Name) })
	var buf bytes.Buffer
	var invalid []string
	last := ""
	for _, s := range samples {
		if !validName(s.Name) {
			invalid = append(invalid, strconv.Quote(s.Name))
			continue
		}
		if s.Name != last {
			if s.Help != "" {
				buf.WriteString("# HELP " + s.Name + " " + helpEscaper.Replace(s.Help) + "\n")
			}
			buf.WriteString("# TYPE " + s.Name + " " + typeName(s.Type) + "\n")
			last = s.Name
		}
		value := strconv.FormatFloat(s.Value, 'g', -1, 64)
		if s.Type != "summary" {
			writeValue(&buf, s.Name, s.Labels, value)
			continue
		}
		writeValue(&buf, s.Name+"_sum", s.Labels, value)
		writeValue(&buf, s.Name+"_count", s.Labels, strconv.FormatUint(s.Count, 10))
	}
	if len(invalid) > 0 {
		return buf.Bytes(), fmt.Errorf("metrics with invalid names: %s", strings.Join(invalid, ", "))
	}
	return buf.Bytes(), nil
}

func writeValue(buf *bytes.Buffer, name string, labels map[string]string, value string) {
	buf.WriteString(name)
	writeLabels(buf, labels)
	buf.WriteString(" " + value + "\n")
}

func writeLabels(buf *bytes.Buffer, labels map[string]string) {
	sep := byte('{')
	for _, name := range slices.Sorted(maps.Keys(labels)) {
		if !validName(name) {
			continue
		}
		buf.WriteByte(sep)
		buf.WriteString(name + `="` + labelEscaper.Replace(labels[name]) + `"`)
		sep = ','
	}
	if sep == ',' {
		buf.WriteByte('}')
	}
}

func typeName(t string) string {
	if t == "counter" || t == "gauge" || t == "summary" {
		return t
	}
	return "untyped"
}

func validName(name string) bool {
	for i := range len(name) {
		c := name[i]
		letter := c == '_' || 'a' <= c && c <= 'z' || 'A' <= c && c <= 'Z'
		if !letter && (i == 0 || c < '0' || c > '9') {
			return false
		}
	}
	return name != ""
}

var (
	helpEscaper  = strings.NewReplacer(`\`, `\\`, "\n", `\n`)
	labelEscaper = strings.NewReplacer(`\`, `\\`, "\n", `\n`, `"`, `\"`)
)
