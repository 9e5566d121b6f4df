package conf

import (
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"github.com/aiondb/aiondb-ha/postgres/internal/files"
)

// References returns the paths of the files and directories that a server on a data directory reads as its
// configuration, as far as that can be read. Some may not exist.
func References(dir string) (paths []string) {
	text, _ := ReadSettings(dir, func(path string) { paths = append(paths, path) })
	for _, name := range []string{"ssl_key_file", "ssl_cert_file", "ssl_ca_file", "ssl_crl_file", "ssl_crl_dir",
		"ssl_dh_params_file", "krb_server_keyfile"} {
		if value := strings.TrimPrefix(Setting(text, name), "FILE:"); value != "" {
			paths = append(paths, within(dir, value))
			if name == "ssl_crl_dir" {
				lists, _ := files.Names(within(dir, value), revocationList.MatchString)
				for _, list := range lists {
					paths = append(paths, filepath.Join(within(dir, value), list))
				}
			}
		}
	}
	rules := []string{filepath.Join(dir, RulesFile), filepath.Join(dir, "pg_ident.conf")}
	for i := 0; i < len(rules); i++ { // the list grows
		for _, path := range namedByRules(rules[i]) {
			if !slices.Contains(rules, path) {
				rules = append(rules, path)
			}
		}
	}
	return append(paths, rules...)
}

func within(dir, name string) string {
	if filepath.IsAbs(name) {
		return filepath.Clean(name)
	}
	return filepath.Join(dir, name)
}

// namedByRules returns the paths that a file of rules includes, or the files that count in an included directory.
func namedByRules(path string) (paths []string) {
	if info, err := os.Stat(path); err != nil || !info.Mode().IsRegular() {
		paths, _ = files.List(path, "", ".conf")
		return paths
	}
	text, _ := os.ReadFile(path) // PostgreSQL reports a file that it cannot read
	for _, name := range includedByRules(string(text)) {
		paths = append(paths, within(filepath.Dir(path), name))
	}
	return paths
}

var (
	// revocationList matches the names that OpenSSL looks for in ssl_crl_dir.
	revocationList = regexp.MustCompile(`^[0-9a-f]{8}\.r\d+$`)
	// ruleToken matches a comment or a word in a line of pg_hba.conf or pg_ident.conf.
	ruleToken = regexp.MustCompile(`#.*|(?:"[^"]*"|[^\s,"#])+`)
	// continuation joins a line that ends with a backslash to the next.
	continuation = strings.NewReplacer("\\\r\n", "", "\\\n", "")
)

// includedByRules returns the names after @, include, include_if_exists and include_dir.
func includedByRules(text string) (names []string) {
	for line := range strings.Lines(continuation.Replace(text)) {
		words := slices.DeleteFunc(ruleToken.FindAllString(line, -1), func(word string) bool { return word[0] == '#' })
		if len(words) == 2 && slices.Contains([]string{"include", "include_if_exists", "include_dir"}, words[0]) {
			words[1] = "@" + words[1]
		}
		for _, word := range words {
			if name := strings.ReplaceAll(word[1:], `"`, ""); word[0] == '@' && name != "" {
				names = append(names, name)
			}
		}
	}
	return names
}
