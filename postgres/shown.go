package postgres

import (
	"context"
	"fmt"
	"regexp"
	"slices"
	"strings"

	"github.com/aiondb/aiondb-ha/postgres/internal/conf"
	"github.com/aiondb/aiondb-ha/postgres/internal/files"
	"github.com/aiondb/aiondb-ha/postgres/internal/process"
)

// shownFile has what PostgreSQL has last said about the settings that its command line depends on. Each setting takes
// one run of the program, and a failover may wait for the next start.
const shownFile = "shown"

// shown is the content of shownFile.
type shown struct {
	Program string            `json:"program"`
	Lines   []string          `json:"lines"` // of the configuration, about those settings
	Values  map[string]string `json:"values"`
}

// configured returns the settings in the configuration files that the command line depends on.
func (s *server) configured(ctx context.Context) (map[string]string, error) {
	text, err := conf.ReadSettings(s.path(dataDir), func(string) {})
	if err != nil {
		return nil, fmt.Errorf("read the configuration of PostgreSQL: %w", err)
	}
	text = conf.WithoutComments(text)
	var names []string
	for _, limit := range limits {
		names = append(names, limit.name)
	}
	for _, name := range []string{"shared_preload_libraries", "sync_replication_slots", "archive_mode"} {
		if conf.Setting(text, name) != "" {
			names = append(names, name)
		}
	}
	values, err := s.showOnce(ctx, text, names)
	if err != nil {
		return nil, err
	}
	for name := range replicaTimers {
		values[name] = conf.Setting(text, name)
	}
	return values, nil
}

// showOnce is show, unless the program and the lines of text that set the names are those of the last time.
func (s *server) showOnce(ctx context.Context, text string, names []string) (_ map[string]string, err error) {
	s.showing.Lock()
	defer s.showing.Unlock()
	now := shown{Program: fmt.Sprintf("%s %d.%d", s.programs.Bin, s.programs.Major, s.programs.Minor),
		Lines: regexp.MustCompile(`(?mi)^[^#\n]*\b(`+strings.Join(names, "|")+`)\b.*`).FindAllString(text, -1)}
	var last shown
	lacks := func(name string) bool {
		_, has := last.Values[name]
		return !has
	}
	if s.load(shownFile, &last) == nil && last.Program == now.Program && slices.Equal(last.Lines, now.Lines) &&
		!slices.ContainsFunc(names, lacks) {
		return last.Values, nil
	}
	if now.Values, err = s.show(ctx, names...); err != nil {
		return nil, err
	}
	_ = s.save(shownFile, now) // without the file, the next start asks again
	return now.Values, nil
}

// forgetShown makes the next start ask PostgreSQL, which then also finds a mistake in any other line.
func (s *server) forgetShown() {
	if err := files.Remove(s.path(shownFile)); err != nil {
		s.cfg.Logger.Warn("cannot remove a file", "error", err)
	}
}

// show lets PostgreSQL read settings from the configuration files.
func (s *server) show(ctx context.Context, names ...string) (map[string]string, error) {
	values := map[string]string{}
	for _, name := range names {
		args := slices.Concat([]string{"-C", name}, ownFiles(s.path(dataDir)), options(noRecoveryTarget))
		out, err := s.programs.Command(ctx, "postgres", args...).Output()
		if err != nil {
			return nil, fmt.Errorf("PostgreSQL rejects its configuration: %w", process.CommandError(nil, err))
		}
		values[name] = strings.TrimSpace(string(out))
	}
	return values, nil
}
