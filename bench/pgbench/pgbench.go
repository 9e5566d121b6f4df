// Package pgbench measures the throughput of a PostgreSQL server on this machine with pgbench.
package pgbench

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"time"

	"github.com/aiondb/aiondb-ha/postgres"
)

// Find returns the directory with pgbench and the other programs of PostgreSQL.
func Find() (string, error) {
	bin, err := postgres.FindBin()
	if err != nil {
		return "", err
	}
	if _, err := os.Stat(filepath.Join(bin, "pgbench")); err != nil {
		return "", fmt.Errorf("pgbench is not installed: install it, in Debian with the package postgresql: %w", err)
	}
	return bin, nil
}

// Server is a primary that accepts this process as its superuser.
type Server struct {
	Bin    string // from Find
	Socket string // the directory of its socket
	Port   int
}

func (s Server) run(ctx context.Context, program string, args ...string) ([]byte, error) {
	return run(ctx, s.Bin, program,
		append(args, "-h", s.Socket, "-p", strconv.Itoa(s.Port), "-U", postgres.AdminRole, "postgres")...)
}

func run(ctx context.Context, bin, program string, args ...string) ([]byte, error) {
	//nolint:gosec // G204: a program of the installed PostgreSQL
	text, err := exec.CommandContext(ctx, filepath.Join(bin, program), args...).CombinedOutput()
	if err != nil {
		return nil, fmt.Errorf("%s: %w: %s", program, err, bytes.TrimSpace(text))
	}
	return text, nil
}

// Execute runs statements in one session, each in its own transaction.
func (s Server) Execute(ctx context.Context, statements ...string) error {
	args := []string{"-X", "-v", "ON_ERROR_STOP=1"}
	for _, statement := range statements {
		args = append(args, "-c", statement)
	}
	_, err := s.run(ctx, "psql", args...)
	return err
}

// Fill creates the tables of pgbench with a scale factor.
func (s Server) Fill(ctx context.Context, scale int) error {
	_, err := s.run(ctx, "pgbench", "-i", "-q", "-s", strconv.Itoa(scale))
	return err
}

// Rates returns the transactions per second for each number of clients.
func (s Server) Rates(ctx context.Context, clients []int, length time.Duration) (rates []float64, err error) {
	for _, n := range clients {
		// Checkpoints come when they are due, so every measurement begins with one.
		if err := s.Execute(ctx, "CHECKPOINT"); err != nil {
			return nil, err
		}
		rate, err := parseRate(s.run(ctx, "pgbench", load(n, length)...))
		if err != nil {
			return nil, err
		}
		rates = append(rates, rate)
	}
	return rates, nil
}

// Selects returns the transactions per second of pgbench -S on the database at a URL.
func Selects(ctx context.Context, bin, url string, clients int, length time.Duration) (float64, error) {
	return parseRate(run(ctx, bin, "pgbench", append(load(clients, length), "-S", url)...))
}

// load returns the arguments for a run of pgbench.
func load(clients int, length time.Duration) []string {
	return []string{"-n", "-c", strconv.Itoa(clients), "-j", strconv.Itoa(min(clients, 2)), "-T",
		strconv.Itoa(int(length.Seconds()))}
}

// parseRate finds the rate in the result of such a run.
func parseRate(text []byte, err error) (float64, error) {
	if err != nil {
		return 0, err
	}
	found := regexp.MustCompile(`tps = ([0-9.]+)`).FindSubmatch(text)
	if found == nil {
		return 0, fmt.Errorf("pgbench reports no rate: %s", text)
	}
	rate, err := strconv.ParseFloat(string(found[1]), 64)
	if err != nil || rate == 0 {
		return 0, errors.Join(fmt.Errorf("pgbench reports a rate of %s", found[1]), err)
	}
	return rate, nil
}
