package textinput

import (
	"fmt"
	"os"
	"os/user"
	"regexp"
	"strings"
)

var variable = regexp.MustCompile(`\$\{\w+\}|(^|/)\$[A-Za-z_]\w*|^%\w+%`)

// Path expands ~, ~USER and $HOME at the front of a path, where no shell has done it. home is
// "" for that of the process. Another variable is an error: it would become a file's name.
func Path(text, home string) (path string, err error) {
	first, _, _ := strings.Cut(text, "/")
	rest := text[len(first):]
	switch {
	case first == "~" || first == "$HOME" || first == "${HOME}":
		if home == "" {
			home, err = os.UserHomeDir()
		}
	case strings.HasPrefix(first, "~"):
		var u *user.User
		if u, err = user.Lookup(first[1:]); err == nil {
			home = u.HomeDir
		}
	default:
		home, rest = "", text
	}
	if err != nil {
		return "", fmt.Errorf("the home directory is unknown (%w): write the whole path", err)
	}
	if name := variable.FindString(rest); name != "" {
		return "", fmt.Errorf("%.20s is not expanded here: write the whole path", strings.TrimPrefix(name, "/"))
	}
	return home + rest, nil
}
