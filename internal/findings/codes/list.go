package codes

import (
	"fmt"

	"github.com/aiondb/aiondb-ha/protocol"
)

// List has the warnings of an engine, most important first.
type List []protocol.Finding

// Of returns a list with one warning, or nil if the text is empty.
func Of(code, text string) List {
	if text == "" {
		return nil
	}
	return List{{Code: code, Text: text}}
}

// Add appends a warning, unless the text is empty.
func (l *List) Add(code, text string) { *l = append(*l, Of(code, text)...) }

// Addf appends a warning with a formatted text.
func (l *List) Addf(code, format string, args ...any) { l.Add(code, fmt.Sprintf(format, args...)) }

// Texts returns findings as plain warnings, for programs that know no codes.
func Texts(all []protocol.Finding) (texts []string) {
	for _, f := range all {
		texts = append(texts, f.Text)
	}
	return texts
}
