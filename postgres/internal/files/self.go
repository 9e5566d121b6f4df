package files

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"os/user"
	"strconv"
	"strings"
	"sync"

	"github.com/aiondb/aiondb-ha/internal/pace"
)

// nameLibrary answers a program's questions about users from files that variables name.
const nameLibrary = "libnss_wrapper.so"

// errNameless means that the C library knows no user with the ID of this process.
var errNameless = errors.New("the ID has no name")

// self returns the account of this process, which is not root.
var self = sync.OnceValues(func() (Account, error) {
	a := Account{Home: os.Getenv("HOME"), UID: uint32(os.Geteuid()), GID: uint32(os.Getegid())}
	current, err := user.Current() // it believes $USER, and without cgo it knows no directory service
	name, unknown := lookUp(a)
	if errors.Is(unknown, errNameless) {
		if named, failed := lendName(a); failed == nil {
			return named, nil
		} else if err != nil {
			return a, fmt.Errorf("the user ID %d has no name, which PostgreSQL needs, and this node cannot lend it one: %w: "+
				"install the package libnss-wrapper (Debian, Ubuntu) or nss_wrapper (Red Hat, SUSE), or add the user to "+
				"/etc/passwd", a.UID, failed)
		}
	}
	switch {
	case err == nil:
		a.Name, a.Home = current.Username, cmp.Or(a.Home, current.HomeDir)
	case unknown == nil:
		a.Name = name
	default:
		return a, fmt.Errorf("find the user of this process: %w", err)
	}
	return a, nil
})

// lookUp returns the name that PostgreSQL's programs find for an account.
func lookUp(a Account) (string, error) {
	const notFound = 2 // an exit status of getent
	ctx, cancel := context.WithTimeout(context.Background(), pace.Patience)
	defer cancel()
	getent := exec.CommandContext(ctx, "getent", "passwd", strconv.FormatUint(uint64(a.UID), 10))
	getent.Env = append(os.Environ(), a.Env...)
	entry, err := getent.Output()
	if exit := new(exec.ExitError); errors.As(err, &exit) && exit.ExitCode() == notFound {
		return "", errNameless
	}
	name, _, _ := strings.Cut(string(entry), ":")
	return name, err
}

// lendName gives an account a name in the programs that get its Env. A container may run with any ID, but initdb,
// single-user mode and peer authentication need a name.
func lendName(a Account) (Account, error) {
	a.Name, a.Home = fmt.Sprint("uid", a.UID), cmp.Or(a.Home, "/")
	a.Env = []string{"LD_PRELOAD=" + strings.TrimSpace(os.Getenv("LD_PRELOAD")+" "+nameLibrary)}
	for table, entry := range map[string]string{
		"passwd": fmt.Sprintf("%s:x:%d:%d::/:/bin/sh\n", a.Name, a.UID, a.GID),
		"group":  fmt.Sprintf("%s:x:%d:\n", a.Name, a.GID),
	} {
		others, _ := os.ReadFile("/etc/" + table) // an image may have none
		path, err := inMemory(table, strings.TrimLeft(strings.TrimSpace(string(others))+"\n", "\n")+entry)
		if err != nil {
			return a, err
		}
		a.Env = append(a.Env, "NSS_WRAPPER_"+strings.ToUpper(table)+"="+path)
	}
	if _, err := lookUp(a); err != nil {
		return a, fmt.Errorf("%s is missing or does not work", nameLibrary)
	}
	return a, nil
}
