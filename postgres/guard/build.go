// Package guard builds the PostgreSQL module aiondb_guard from the source code in this directory, which it embeds.
package guard

import (
	"cmp"
	"context"
	"embed"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"runtime"
	"strconv"
	"strings"
)

//go:embed aiondb_guard.c session.h
var source embed.FS

var (
	headerVersion = regexp.MustCompile(`(?m)^#define PG_VERSION_NUM (\d+)`)
	serverVersion = regexp.MustCompile(`\(PostgreSQL\) (\d+)(?:\.(\d+))?`)
)

// Install builds the module for the major version of the server whose programs are in bin, and returns its path. It
// puts the module into dir; "" means the server's directory of libraries, where a node finds it. The module also gets
// a name with the minor version, because nodes of earlier releases know no other. Running servers keep the module that
// they have loaded. The compiler is $CC, or else cc.
func Install(ctx context.Context, bin, dir string) (string, error) {
	if runtime.GOOS != "linux" {
		return "", errors.New("aiondb_guard works only on Linux")
	}
	server, err := inspect(ctx, bin)
	if err != nil {
		return "", err
	}
	named := func(version int) string {
		return filepath.Join(cmp.Or(dir, server.libraries), fmt.Sprintf("aiondb_guard-%d.so", version))
	}
	path := named(server.version / 10000)
	// A server crashes if the file that it has mapped is overwritten, so the module gets there by a rename.
	work, err := os.MkdirTemp(filepath.Dir(path), ".aiondb_guard-")
	if errors.Is(err, fs.ErrPermission) {
		return "", fmt.Errorf("cannot write to %s: run the command as root", filepath.Dir(path))
	} else if err != nil {
		return "", fmt.Errorf("install aiondb_guard: %w", err)
	}
	defer func() { _ = os.RemoveAll(work) }()
	built, err := server.compile(ctx, work)
	if err != nil {
		return "", err
	}
	if err := publish(built, named(server.version), path); err != nil {
		return "", fmt.Errorf("install aiondb_guard: %w", err)
	}
	return path, nil
}

// installation is a PostgreSQL server with its headers.
type installation struct {
	version                     int // as in PG_VERSION_NUM
	headers, include, libraries string
}

// inspect finds the headers of a server, or names the package that has them.
func inspect(ctx context.Context, bin string) (installation, error) {
	out, err := exec.CommandContext(ctx, filepath.Join(bin, "postgres"), "--version").Output()
	found := serverVersion.FindSubmatch(out)
	if err != nil || found == nil {
		return installation{}, fmt.Errorf("%s has no PostgreSQL server: name the directory of its programs", bin)
	}
	major, _ := strconv.Atoi(string(found[1])) // digits
	minor, _ := strconv.Atoi(string(found[2])) // 0 for a beta version
	packages := fmt.Sprintf("postgresql-server-dev-%d (Debian, Ubuntu) or postgresql%[1]d-devel (Red Hat, SUSE)", major)
	missing := fmt.Errorf("the headers of PostgreSQL %d are missing: install the package %s", major, packages)

	out, err = exec.CommandContext(ctx, filepath.Join(bin, "pg_config"),
		"--includedir-server", "--includedir", "--pkglibdir").Output()
	dirs := strings.Split(strings.TrimSpace(string(out)), "\n")
	if err != nil || len(dirs) != 3 {
		return installation{}, missing
	}
	server := installation{version: major*10000 + minor, headers: dirs[0], include: dirs[1], libraries: dirs[2]}
	header, err := os.ReadFile(filepath.Join(server.headers, "pg_config.h"))
	if found = headerVersion.FindSubmatch(header); err != nil || found == nil {
		return installation{}, missing
	}
	if has, _ := strconv.Atoi(string(found[1])); has != server.version {
		return installation{}, fmt.Errorf("the server has version %d.%d, and its headers in %s have %d.%d: install the "+
			"same version of the package %s", major, minor, server.headers, has/10000, has%10000, packages)
	}
	return server, nil
}

// compile builds the module in the directory work, and returns its path.
func (s installation) compile(ctx context.Context, work string) (string, error) {
	command := strings.Fields(cmp.Or(strings.TrimSpace(os.Getenv("CC")), "cc"))
	if _, err := exec.LookPath(command[0]); err != nil {
		return "", fmt.Errorf("the C compiler %s is missing: install the packages gcc and libc6-dev (Debian, Ubuntu), "+
			"or gcc (Red Hat, SUSE)", command[0])
	}
	file, built := filepath.Join(work, "aiondb_guard.c"), filepath.Join(work, "aiondb_guard.so")
	// Builds of conda-forge include xlocale.h, which current versions of glibc do not have.
	err := errors.Join(os.CopyFS(work, source), os.WriteFile(filepath.Join(work, "xlocale.h"), nil, 0o600))
	if err != nil {
		return "", fmt.Errorf("build aiondb_guard: %w", err)
	}
	// PostgreSQL's headers need -fwrapv and -fno-strict-aliasing.
	command = append(command, "-O2", "-fPIC", "-shared", "-fwrapv", "-fno-strict-aliasing", "-D_GNU_SOURCE",
		"-I", s.headers, "-idirafter", s.include, "-idirafter", work, "-o", built, file)
	compiler := exec.CommandContext(ctx, command[0], command[1:]...) //nolint:gosec // G702: the user names it
	if out, err := compiler.CombinedOutput(); err != nil {
		return "", fmt.Errorf("build aiondb_guard with %s: %w\n%s\nif a header is missing, install the package that has "+
			"it, such as libc6-dev", command[0], err, strings.TrimSpace(string(out)))
	}
	return built, nil
}

// publish makes a file readable for all users, and gives it its names when it is on the disk.
func publish(built string, paths ...string) error {
	f, err := os.Open(built)
	if err != nil {
		return err
	}
	if err := errors.Join(f.Chmod(0o755), f.Sync(), f.Close()); err != nil {
		return err
	}
	for _, path := range paths {
		if err := os.Link(built, built+".link"); err != nil {
			return err
		}
		if err := os.Rename(built+".link", path); err != nil {
			return err
		}
	}
	return nil
}
