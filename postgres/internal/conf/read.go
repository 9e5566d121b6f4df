package conf

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"github.com/aiondb/aiondb-ha/postgres/internal/files"
)

// maxIncludes is how deep PostgreSQL follows included files.
const maxIncludes = 10

var includes = regexp.MustCompile(
	`(?mi)^[ \t]*(include_if_exists|include_dir|include)\b[ \t]*=?[ \t]*(?:'([^'\n]*)'|([^\s#']+)).*$`)

// ReadSettings returns the whole configuration in a data directory. visit receives the path of each file.
func ReadSettings(dir string, visit func(string)) (string, error) {
	text, err := ReadFile(filepath.Join(dir, "postgresql.conf"), 0, visit)
	altered, _ := ReadFile(filepath.Join(dir, "postgresql.auto.conf"), 0, visit) // it need not exist
	return text + "\n" + altered, err
}

// Setting finds the value of a setting in a configuration file. The last one counts.
func Setting(text, name string) string {
	line := regexp.MustCompile(`(?mi)^[ \t]*` + name + `\b[ \t]*=?[ \t]*(?:'([^'\n]*)'|([^\s#']+))`)
	found := line.FindAllStringSubmatch(WithoutComments(text), -1)
	if len(found) == 0 {
		return ""
	}
	last := found[len(found)-1]
	return last[1] + last[2]
}

// WithoutComments returns the lines of a configuration file that may set something.
func WithoutComments(text string) string {
	return strings.Join(slices.DeleteFunc(slices.Collect(strings.Lines(text)), isComment), "")
}

// isComment reports whether a line sets nothing. Most lines are comments, and a pattern takes milliseconds for them.
func isComment(line string) bool {
	line = strings.TrimLeft(line, " \t\n")
	return line == "" || line[0] == '#'
}

// ReadFile returns a configuration file with the files that it includes in their places.
func ReadFile(path string, depth int, visit func(string)) (string, error) {
	if depth > maxIncludes {
		return "", fmt.Errorf("%s: too many files include each other", path)
	}
	text, err := os.ReadFile(path)
	if err != nil {
		return "", err
	}
	visit(path)
	var failed error
	expand := func(line string) string {
		found := includes.FindStringSubmatch(line)
		kind, name := strings.ToLower(found[1]), found[2]+found[3]
		if !filepath.IsAbs(name) {
			name = filepath.Join(filepath.Dir(path), name)
		}
		names := []string{name}
		if kind == "include_dir" {
			names, _ = files.List(name, "", ".conf") // PostgreSQL reports a directory that it cannot read
			names = slices.DeleteFunc(names, func(name string) bool { return filepath.Base(name)[0] == '.' })
		}
		all := "# " + strings.TrimSpace(line)
		for _, name := range names {
			included, err := ReadFile(name, depth+1, visit)
			if kind == "include_if_exists" && errors.Is(err, os.ErrNotExist) {
				continue
			}
			failed = errors.Join(failed, err)
			all += "\n" + included
		}
		return all
	}
	var joined strings.Builder
	for line := range strings.Lines(string(text)) {
		if !isComment(line) {
			line = includes.ReplaceAllStringFunc(line, expand)
		}
		joined.WriteString(line)
	}
	return joined.String(), failed
}
