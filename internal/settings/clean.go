package settings

import (
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"unicode"
	"unicode/utf8"

	"github.com/aiondb/aiondb-ha/internal/textinput"
)

// noValue are the words by which people switch a path off.
var noValue = []string{"false", "off", "no", "none", "null", "nil", "disabled"}

// clean returns what the text of a setting means. Only a variable can have a comment: shells
// and the parsers of config files have removed theirs.
func (s *sources) clean(o Option, v value) (text string, err error) {
	if text = textinput.Unquote(v.text); v.layer == fromEnviron {
		text = textinput.Value(v.text)
		if strings.HasPrefix(v.text, "# ") {
			text = ""
		}
	}
	if !o.isPath() {
		return text, nil
	}
	text, err = s.cleanPath(o, text)
	if text == v.text {
		return text, nil
	}
	// Earlier versions took a path as it was written, and the node's data may be there.
	if _, missing := os.Lstat(v.text); missing == nil {
		s.warn("%s: %q is used as it is written, because it exists: stop the node, rename it, and set its whole path",
			v.from, v.text)
		return v.text, nil
	}
	return text, err
}

func (s *sources) cleanPath(o Option, text string) (string, error) {
	switch word := strings.ToLower(text); {
	case slices.Contains(noValue, word):
		return "", nil
	case o.Value != "PROGRAM" && slices.Contains([]string{"true", "on", "yes", "-"}, word):
		return "", fmt.Errorf("%q is not a path: name one, or write ./%s", text, text)
	case strings.ContainsRune(text, utf8.RuneError):
		return "", errors.New("the path is not UTF-8: save the settings in that encoding")
	case strings.ContainsFunc(text, unicode.IsControl):
		return "", errors.New(`the path has a line break or another control character: in quotes, write \ as \\`)
	case strings.ContainsAny(text, "\u00a0\u202f\u200b\ufeff"):
		return "", errors.New("the path has a no-break or zero-width space, as text from a web page does: type it again")
	}
	return textinput.Path(text, s.home)
}

// fold returns a name without what people spell differently: letter case, separators and the
// prefix of variables.
func fold(name string) string {
	return strings.TrimPrefix(strings.Map(func(r rune) rune {
		if textinput.IsBlank(r) || strings.ContainsRune("_-.", r) {
			return -1
		}
		return unicode.ToLower(r)
	}, textinput.Unquote(name)), "aiondbha")
}

// isRemark reports whether a key is a comment, for which plain JSON has no other form.
func isRemark(key string) bool {
	return strings.HasPrefix(key, "//") || strings.HasPrefix(key, "#") ||
		slices.Contains([]string{"comment", "$comment", "$schema"}, fold(key))
}
