package aiontest

import (
	"flag"
	"fmt"
	"maps"
	"math/rand/v2"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"
)

var (
	firstSeed = flag.Int("aiondb.seed", 1, "the first seed of TestDifferential")
	seeds     = flag.Int("aiondb.seeds", 12, "the number of its seeds; linked nodes get the first quarter")
	shared    = flag.Int("aiondb.shared", 10, "how many programs share a cluster")
	singles   = flag.String("aiondb.kinds", "", "in place of seeds, run each kind whose name matches this `expression`")
	form      = flag.String("aiondb.form", "alone", "the form of the steps of -aiondb.kinds")
	sentBy    = flag.String("aiondb.transport", string(oneByOne), "how the steps of -aiondb.kinds are sent")
	without   = flag.String("aiondb.without", "^$", "leave out the kinds and forms that match this `expression`")
	alone     = flag.Bool("aiondb.lone", false, "also run the programs on a lone server, to see what its files lose")
)

func needRealServer(t *testing.T, linked bool) {
	if os.Getenv("AIONDB_BIN") == "" {
		t.Skip("AIONDB_BIN is not set, and the stand-in does not know these statements")
	}
	if linked && os.Getenv("AIONDB_LINKED_BIN") == "" {
		t.Skip("AIONDB_LINKED_BIN is not set")
	}
}

// The successor gives the last answers of the old primary, whatever statements the cluster has accepted.
func TestDifferential(t *testing.T) {
	for _, name := range []string{"supervised", "linked"} {
		t.Run(name, func(t *testing.T) {
			linked, divisor, events := name == "linked", 1, []event{kill, checkpoint, switchover, killServer}
			needRealServer(t, linked)
			if linked {
				divisor, events = 4, events[:3] // the server is the node
			}
			compare(t, divisor, events, func(t *testing.T) subject { return startedCluster(t, linked) })
		})
	}
	for name, e := range map[string]event{"log": kill, "snapshot": checkpoint} {
		if *alone {
			t.Run(name, func(t *testing.T) {
				needRealServer(t, false)
				compare(t, 1, []event{e}, func(t *testing.T) subject { return startLoneServer(t) })
			})
		}
	}
}

// chosenPrograms returns the programs that the flags ask for.
func chosenPrograms(t *testing.T, count int) (programs []*program) {
	topics, unwanted := readTopics(t), regexp.MustCompile(*without)
	for i := range topics {
		topics[i].kinds = slices.DeleteFunc(topics[i].kinds, func(k *kind) bool { return unwanted.MatchString(k.name) })
	}
	if *singles == "" {
		for i := range count {
			programs = append(programs, generate(topics, *firstSeed+i, unwanted))
		}
		return programs
	}
	shape, wanted := 0, regexp.MustCompile(*singles)
	for forms[shape].name != *form {
		if shape++; shape == len(forms) {
			t.Fatalf("-aiondb.form: no form is named %q", *form)
		}
	}
	for _, topic := range topics {
		for _, k := range topic.kinds {
			if wanted.MatchString(k.name) && (shape == 0 || !k.alone) {
				programs = append(programs, single(topic, k, shape, transport(*sentBy), len(programs)+1))
			}
		}
	}
	return programs
}

// compare runs a part of the seeds in groups. The members of a group share a new subject and its events.
func compare(t *testing.T, divisor int, events []event, start func(*testing.T) subject) {
	counts, name := newTally(), t.Name()
	for group := range slices.Chunk(chosenPrograms(t, (*seeds+divisor-1)/divisor), *shared) {
		first := group[0].seed
		t.Run(fmt.Sprint(first), func(t *testing.T) {
			flags := fmt.Sprintf("-aiondb.seed=%d -aiondb.seeds=%d", first, len(group)*divisor)
			if *singles != "" {
				flags = fmt.Sprintf("-aiondb.kinds='%s' -aiondb.form='%s' -aiondb.transport='%s'", *singles, *form, *sentBy)
			}
			for _, name := range []string{"aiondb.shared", "aiondb.lone", "aiondb.without"} {
				if f := flag.Lookup(name); f.Value.String() != f.DefValue {
					flags += fmt.Sprintf(" -%s='%s'", name, f.Value)
				}
			}
			tr := &trial{t: t, subject: start(t), tally: counts, programs: group, transcripts: map[int]string{},
				command: fmt.Sprintf("go test ./internal/lab/aiontest -run '%s/^%d$' %s", name, first, flags)}
			r := rand.New(rand.NewPCG(uint64(first), 1))
			for phase := range phases {
				if !tr.runPhase(phase, pick(r, events...), r.IntN(2) == 0) {
					return
				}
			}
		})
	}
	t.Log(counts)
}

// trial is some programs on one subject.
type trial struct {
	t *testing.T
	subject
	tally       *tally
	programs    []*program // that have not failed
	transcripts map[int]string
	undone      []string // the texts of comments that were rolled back
	command     string
}

// fail reports a program, and takes it out of the trial.
func (tr *trial) fail(seed int, text string) {
	tr.t.Errorf("seed %d: %s\n\n%s\nrepeat it: %s", seed, text, tr.transcripts[seed], tr.command)
	tr.programs = slices.DeleteFunc(slices.Clone(tr.programs), func(p *program) bool { return p.seed == seed })
}

// must ends the trial after an error that any of its programs may have caused.
func (tr *trial) must(err error) {
	if err != nil {
		var all strings.Builder
		for _, seed := range slices.Sorted(maps.Keys(tr.transcripts)) {
			fmt.Fprintf(&all, "-- seed %d\n%s\n", seed, tr.transcripts[seed])
		}
		tr.t.Fatalf("%v\n\n%srepeat it: %s", err, &all, tr.command)
	}
}

// runPhase runs a phase of all programs, and compares the answers before and after an event. With unfinished, a
// transaction has written at that moment. It returns false if no steps were left.
func (tr *trial) runPhase(phase int, e event, unfinished bool) bool {
	if !slices.ContainsFunc(tr.programs, func(p *program) bool { return len(p.phases[phase]) > 0 }) {
		return false
	}
	ctx, s := tr.t.Context(), &sessions{connString: tr.hosts()}
	defer s.close()
	_, lone := tr.subject.(*loneServer)
	var probes []question
	for _, p := range tr.programs {
		for _, st := range p.phases[phase] {
			tr.runStep(s, p.seed, st, lone)
		}
		for _, sql := range p.probes(lone) {
			probes = append(probes, question{p.seed, sql})
		}
		tr.transcripts[p.seed] += fmt.Sprintf("-- %s\n", e)
	}
	last := step{form: "before the event", transport: oneByOne}
	if e == checkpoint {
		last.statements = []statement{{sql: "CHECKPOINT"}}
	}
	tr.runStep(s, 0, last, lone)
	if unfinished && e != switchover && len(tr.programs) > 0 {
		conn, err := s.conn(ctx, 1)
		tr.must(err)
		table := tr.programs[0].named("@unfinished")
		for _, sql := range []string{"CREATE TABLE IF NOT EXISTS @ (n INT)", "BEGIN", "INSERT INTO @ (n) VALUES (1)"} {
			tr.must(conn.Exec(ctx, strings.ReplaceAll(sql, "@", table)).Close())
		}
	}
	before, err := ask(ctx, tr.hosts(), seedOf, probes)
	tr.must(err)
	tr.must(tr.suffer(e))
	after, err := ask(ctx, tr.hosts(), seedOf, probes)
	tr.must(err)
	uncommented := correctComments(before, after, tr.undone)
	found, corrected := differences(before, after)
	tr.tally.addAnswers(before, append(corrected, uncommented...))
	for _, p := range tr.programs {
		if texts := found[p.seed]; texts != nil {
			tr.fail(p.seed, fmt.Sprintf("%d answers differ after %s:\n%s", len(texts), e, strings.Join(texts, "\n")))
		}
	}
	return true
}

func (tr *trial) runStep(s *sessions, seed int, st step, lone bool) {
	if len(st.statements) == 0 {
		return
	}
	warnings := s.warnings
	outcomes, err := s.run(tr.t.Context(), st)
	tr.transcripts[seed] += transcript(st, outcomes)
	if err != nil {
		tr.must(fmt.Errorf("seed %d: %w after\n%s", seed, err, transcript(st, outcomes)))
	}
	tr.tally.add(st, outcomes)
	tr.undone = append(tr.undone, undoneComments(st, outcomes)...)
	if slices.ContainsFunc(outcomes, func(o outcome) bool { return o.err != nil }) {
		if k := st.statements[0].kind; seed == 0 || k != nil && strings.HasPrefix(k.name, "setup") {
			tr.t.Errorf("seed %d: a step that must work has failed:\n%s", seed, transcript(st, outcomes))
		}
	} else if k := st.statements[0].kind; k != nil && k.forgotten && !lone {
		if s.warnings == warnings {
			tr.fail(seed, "no warning for "+k.name+", which a start forgets")
		}
		tr.must(tr.subject.(interface{ awaitWarning(string) error }).awaitWarning("the next failover or restart loses"))
	}
}
