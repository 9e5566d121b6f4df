package backrest

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/aiondb/aiondb-ha/protocol"
)

// unreadable is the status of a stanza that `pgbackrest info` cannot read. The command succeeds nevertheless.
const unreadable = 99

// Stanza is what `pgbackrest info` says about the backups of one cluster.
type Stanza struct {
	Name   string
	DB     []Database // one for each major version, the oldest first
	Backup []Backup   // the oldest first
	Status struct {
		Code    int
		Message string
	}
	Repo []struct{ Status struct{ Message string } }
}

// Database is the time of a stanza between two major upgrades.
type Database struct {
	ID      int
	Version string
}

// Backup is a finished backup.
type Backup struct {
	Label, Type  string
	Archive, LSN struct{ Start, Stop string }
	Database     struct{ ID int }
	Timestamp    struct{ Stop int64 }
	Annotation   map[string]string
}

// ended rounds up, because pgBackRest records whole seconds.
func (b Backup) ended() time.Time { return time.Unix(b.Timestamp.Stop+1, 0).UTC() }

func (b Backup) timeline() protocol.Epoch { return timelineOf(b.Archive.Stop) }

// liesOn reports whether a lineage has all the WAL of the backup.
func (b Backup) liesOn(l protocol.Lineage) bool {
	return l.EpochAt(parseLSN(b.LSN.Stop)) == b.timeline()
}

// current returns the database that the stanza accepts WAL of.
func (s Stanza) current() (last Database) {
	for _, db := range s.DB {
		if db.ID > last.ID {
			last = db
		}
	}
	return last
}

// Stanzas returns all that the repository has.
func (t Tool) Stanzas(ctx context.Context) (all []Stanza, _ error) {
	out, err := t.run(ctx, "info", "--output=json")
	if err != nil {
		return nil, err
	} else if err := json.Unmarshal(out, &all); err != nil {
		return nil, t.failure("info", err, "")
	}
	for _, s := range all {
		if s.Status.Code == unreadable {
			for _, repo := range s.Repo {
				s.Status.Message = repo.Status.Message
			}
			return nil, t.failure("info", errors.New("cannot read the repository"), s.Status.Message)
		}
	}
	return all, nil
}

// stanza returns the stanza of the tool, or the only one if it names none.
func (t Tool) stanza(ctx context.Context) (Stanza, error) {
	all, err := t.Stanzas(ctx)
	var names []string
	for _, s := range all {
		names = append(names, s.Name)
	}
	switch at := slices.Index(names, t.Stanza); {
	case err != nil:
		return Stanza{}, err
	case at >= 0 || t.Stanza == "" && len(all) == 1:
		return all[max(at, 0)], nil
	case len(all) == 0:
		return Stanza{}, fmt.Errorf("%s has no backups: check the path, and whether it is mounted", t.Options.Location())
	case t.Stanza == "":
		return Stanza{}, fmt.Errorf("%s has the stanzas %s: choose one with --stanza", t.Options.Location(),
			strings.Join(names, ", "))
	}
	return Stanza{}, fmt.Errorf("%s has no stanza %s, but only %s", t.Options.Location(), t.Stanza,
		strings.Join(names, ", "))
}

// field returns one of the numbers of eight digits that the name of a WAL file consists of, or 0.
func field(name string, i int) (n uint64) {
	if len(name) >= 8*i+8 {
		n, _ = strconv.ParseUint(name[8*i:8*i+8], 16, 32)
	}
	return n
}

func timelineOf(name string) protocol.Epoch { return protocol.Epoch(field(name, 0)) }

// parseLSN returns 0 for a text that is no WAL position.
func parseLSN(text string) protocol.LSN {
	first, second, _ := strings.Cut(text, "/")
	high, badHigh := strconv.ParseUint(first, 16, 32)
	low, badLow := strconv.ParseUint(second, 16, 32)
	if badHigh != nil || badLow != nil {
		return 0
	}
	return protocol.LSN(high<<32 | low)
}

func formatLSN(lsn protocol.LSN) string {
	return fmt.Sprintf("%X/%X", uint64(lsn)>>32, uint64(lsn)%(1<<32))
}
