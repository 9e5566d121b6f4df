package codec

import (
	"bytes"
	"strings"
	"testing"
	"unicode/utf8"
)

// TestUTF8 compares isUTF8 and isPrintable with the standard library for every text of
// up to two bytes, and for longer ones of bytes at the boundaries of ranges.
//
//test:long
func TestUTF8(t *testing.T) {
	checkText := func(text []byte) {
		want := utf8.Valid(text)
		if got := isUTF8(text); got != want {
			t.Fatalf("isUTF8(%x) = %v, want %v", text, got, want)
		}
		want = want && !bytes.ContainsFunc(text, func(r rune) bool { return r >= 0x7f && r < 0xa0 })
		if got := isPrintable(text); got != want {
			t.Fatalf("isPrintable(%x) = %v, want %v", text, got, want)
		}
	}
	var text []byte
	check := func(b ...byte) {
		checkText(b)
		// Characters start at the start of a vector, or continue in the next one.
		for _, front := range []string{"1234567", "é12345678901", "é123456789012"} {
			text = append(append(text[:0], front...), b...)
			checkText(text)
			checkText(append(text, "12345678901234567890"...))
		}
	}
	for n := range 300 {
		for _, text := range []string{"é", "é\xff", "\xff", "\xc3", "\xa9", "é" + strings.Repeat("a", 300) + "\x80"} {
			for _, front := range []string{"a", "é"} {
				text := strings.Repeat(front, n) + text
				if got, want := isUTF8([]byte(text)), utf8.ValidString(text); got != want {
					t.Fatalf("isUTF8(%q) = %v, want %v", text, got, want)
				}
			}
		}
	}
	edges := []byte{0, 'a', 0x7f, 0x80, 0x8f, 0x90, 0x9f, 0xa0, 0xbf, 0xc0, 0xc1, 0xc2, 0xdf, 0xe0, 0xe1, 0xec, 0xed,
		0xee, 0xef, 0xf0, 0xf1, 0xf3, 0xf4, 0xf5, 0xff}
	check()
	for a := range 256 {
		check(byte(a))
		for b := range 256 {
			check(byte(a), byte(b))
		}
	}
	for _, a := range edges {
		for _, b := range edges {
			for _, c := range edges {
				check(a, b, c)
				for _, d := range edges {
					check(a, b, c, d)
				}
			}
		}
	}
}
