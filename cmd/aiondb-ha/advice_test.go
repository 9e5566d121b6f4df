package main

import (
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

// Every command and flag that a message advises exists.
func TestAdviceExists(t *testing.T) {
	root := new(app).root()
	// seam matches what is not part of a message: the joint of two literals, or a comment.
	advice, seam := regexp.MustCompile("`aiondb-ha ([a-z][^`\n]*)`"), regexp.MustCompile(`"\s*\+\s*"|\n\s*//.*`)
	flag := regexp.MustCompile(` --([a-z-]+)`)
	// The check of the voters asks for --yes without knowing the command.
	texts := map[string]string{"the check of the voters": "`aiondb-ha node add --yes` `aiondb-ha node remove --yes` " +
		"`aiondb-ha node replace --yes`", "the plan of a restore": "`aiondb-ha snapshot restore --yes --move-shards`"}
	err := filepath.WalkDir("../..", func(path string, _ fs.DirEntry, err error) error {
		if err != nil || !strings.HasSuffix(path, ".go") || strings.Contains(path, "_test") ||
			strings.Contains(path, "testdata") {
			return err
		}
		text, err := os.ReadFile(path)
		texts[path] = seam.ReplaceAllString(string(text), "")
		return err
	})
	if err != nil || len(texts) < 100 {
		t.Fatal(len(texts), err)
	}
	for where, text := range texts {
		for _, found := range advice.FindAllStringSubmatch(text, -1) {
			words, _, _ := strings.Cut(strings.TrimPrefix(found[1], "help"), " -")
			c, rest, err := root.Find(strings.Fields(words))
			if err != nil || c.HasSubCommands() && len(rest) > 0 && !strings.ContainsAny(rest[0], `%"`) {
				t.Errorf("%s: %s is no command", where, found[0])
				continue
			}
			for _, name := range flag.FindAllStringSubmatch(found[1], -1) {
				if name[1] != "help" && c.Flag(name[1]) == nil {
					t.Errorf("%s: %s: there is no flag --%s", where, found[0], name[1])
				}
			}
		}
	}
}
