package term

import "strings"

// Wrap breaks text at blanks into lines of at most width columns, if its words allow. Colour
// codes take no room.
func Wrap(text string, width int) (lines []string) {
	line := ""
	for word := range strings.SplitAfterSeq(text, " ") {
		if line != "" && word != " " && Width(strings.TrimRight(line+word, " ")) > width {
			lines, line = append(lines, strings.TrimRight(line, " ")), ""
		}
		line += word
	}
	return append(lines, line)
}

// SafeLines is Safe for a text that may keep its line breaks and tabs.
func SafeLines(text string) string {
	var b strings.Builder
	for {
		i := strings.IndexAny(text, "\n\t")
		if i < 0 {
			return b.String() + Safe(text)
		}
		b.WriteString(Safe(text[:i]) + text[i:i+1])
		text = text[i+1:]
	}
}
