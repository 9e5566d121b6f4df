package aiontest

import (
	"fmt"
	"math/rand/v2"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
)

const (
	// phases is the number of parts of a program. The primary changes after each.
	phases        = 3
	stepsPerPhase = 4
	// copyData separates a COPY statement from its rows.
	copyData = " <<< "
)

// transport is a way to send the statements of a step.
type transport string

const (
	oneByOne transport = "one by one"
	script   transport = "in one string"
	extended transport = "by the extended protocol"
	pipeline transport = "in a pipeline with one Sync"
	synced   transport = "in a pipeline with a Sync after each"
)

type statement struct {
	sql     string
	kind    *kind // nil for those that control transactions
	session int   // 0 or 1
}

// step is some statements after which no transaction is open.
type step struct {
	form       string
	transport  transport
	statements []statement
}

func (s step) kindNames() (names []string) {
	for _, statement := range s.statements {
		if statement.kind != nil {
			names = append(names, statement.kind.name)
		}
	}
	return slices.Compact(names)
}

// program is the steps of a seed. All its names begin with its prefix, so that many programs can share a database.
type program struct {
	seed   int
	phases [phases][]step
}

func (p *program) prefix() string { return fmt.Sprintf("p%d_", p.seed) }

var (
	namePattern   = regexp.MustCompile(`@([a-z])`)
	prefixPattern = regexp.MustCompile(`p\d+_[a-z]`)
)

// seedOf returns the seed of the first name in a text.
func seedOf(text string) (seed int, ok bool) {
	_, err := fmt.Sscanf(prefixPattern.FindString(text), "p%d_", &seed)
	return seed, err == nil
}

func (p *program) named(sql string) string { return namePattern.ReplaceAllString(sql, p.prefix()+"$1") }

// probes returns those of all kinds in the program.
func (p *program) probes(alsoForgotten bool) (probes []string) {
	for _, step := range slices.Concat(p.phases[:]...) {
		for _, s := range step.statements {
			if s.kind != nil && (alsoForgotten || !s.kind.forgotten) {
				for _, probe := range s.kind.probes {
					probes = append(probes, p.named(probe))
				}
			}
		}
	}
	slices.Sort(probes)
	return slices.Compact(probes)
}

// forms are the shapes of steps. A and B stand for a kind each, and "2:" for the second session.
var forms = []struct {
	name   string
	weight int
	parts  string
}{
	{"alone", 12, "A"},
	{"two in a row", 3, "A; B"},
	{"transaction", 6, "BEGIN; A; B; COMMIT"},
	{"transaction and more", 2, "BEGIN ISOLATION LEVEL SERIALIZABLE; A; END; B"},
	{"chained transaction", 1, "START TRANSACTION; A; COMMIT AND CHAIN; B; COMMIT"},
	{"rollback", 2, "BEGIN; A; ROLLBACK; B"},
	{"failed transaction", 1, "BEGIN; A; SELECT 1 / 0; COMMIT"},
	{"error at the end", 1, "A; SELECT 1 / 0"},
	{"released savepoint", 2, "BEGIN; SAVEPOINT s; A; RELEASE s; B; COMMIT"},
	{"savepoint that undoes nothing", 1, "BEGIN; A; SAVEPOINT s; SELECT 1; ROLLBACK TO s; B; COMMIT"},
	{"rollback to a savepoint", 2, "BEGIN; SAVEPOINT s; A; ROLLBACK TO SAVEPOINT s; B; COMMIT"},
	{"error in a savepoint", 1, "BEGIN; A; SAVEPOINT s; B; SELECT 1 / 0; ROLLBACK TO s; COMMIT"},
	{"nested savepoints", 1, "BEGIN; A; SAVEPOINT s; SAVEPOINT t; B; RELEASE t; /* c */ rollback work to s; COMMIT"},
	{"all undone", 1, "BEGIN; SAVEPOINT s; A; ROLLBACK TO s; COMMIT"},
	{"beside a transaction", 1, "BEGIN; A; 2:B; COMMIT"},
	{"two transactions", 1, "BEGIN; A; 2:BEGIN; 2:B; COMMIT; 2:COMMIT"},
}

// generator makes the steps of a program.
type generator struct {
	*rand.Rand
	*program
	number int // the last value of {n}
}

func newGenerator(seed int) *generator {
	return &generator{rand.New(rand.NewPCG(uint64(seed), 0)), &program{seed: seed}, 100}
}

func (g *generator) expand(k *kind, session int) (statements []statement) {
	g.number++
	for _, sql := range k.statements {
		sql = strings.ReplaceAll(g.named(sql), "{n}", strconv.Itoa(g.number))
		for strings.Contains(sql, "{k}") {
			sql = strings.Replace(sql, "{k}", strconv.Itoa(1+g.IntN(8)), 1)
		}
		statements = append(statements, statement{sql, k, session})
	}
	return statements
}

// step fills a form with two kinds. It falls back to single statements where the transport cannot carry them.
func (g *generator) step(form int, by transport, a, b *kind) step {
	s := step{form: forms[form].name, transport: by}
	for part := range strings.SplitSeq(forms[form].parts, "; ") {
		session := 0
		if rest, second := strings.CutPrefix(part, "2:"); second {
			part, session, s.transport = rest, 1, oneByOne
		}
		if k := map[string]*kind{"A": a, "B": b}[part]; k != nil {
			s.statements = append(s.statements, g.expand(k, session)...)
		} else {
			s.statements = append(s.statements, statement{sql: part, session: session})
		}
	}
	if slices.ContainsFunc(s.statements, func(s statement) bool { return strings.Contains(s.sql, copyData) }) {
		s.transport = oneByOne
	}
	return s
}

func (g *generator) randomForm(unwanted *regexp.Regexp) int {
	var lots []int
	for i, form := range forms {
		if i == 0 || !unwanted.MatchString(form.name) {
			lots = append(lots, slices.Repeat([]int{i}, form.weight)...)
		}
	}
	return pick(g.Rand, lots...)
}

func pick[T any](r *rand.Rand, from ...T) T { return from[r.IntN(len(from))] }

// generate returns the program of a seed. Consecutive seeds go through all topics.
func generate(topics []topic, seed int, unwantedForms *regexp.Regexp) *program {
	g := newGenerator(seed)
	var kinds []*kind
	for _, i := range slices.Compact([]int{seed % len(topics), g.IntN(len(topics))}) {
		g.phases[0] = append(g.phases[0], g.step(0, oneByOne, topics[i].setup, nil))
		kinds = append(kinds, topics[i].kinds...)
	}
	combinable := slices.DeleteFunc(slices.Clone(kinds), func(k *kind) bool { return k.alone })
	for phase := range phases {
		for range stepsPerPhase {
			form, a, b := 0, pick(g.Rand, kinds...), (*kind)(nil)
			if !a.alone {
				form, b = g.randomForm(unwantedForms), pick(g.Rand, combinable...)
			}
			by := pick(g.Rand, oneByOne, oneByOne, script, extended, pipeline, synced)
			g.phases[phase] = append(g.phases[phase], g.step(form, by, a, b))
		}
	}
	return g.program
}

// single returns a program that has one kind in one form. The first kind of its topic follows, which writes rows.
func single(topic topic, k *kind, form int, by transport, seed int) *program {
	g := newGenerator(seed)
	g.phases[0] = []step{g.step(0, oneByOne, topic.setup, nil), g.step(form, by, k, topic.kinds[0])}
	g.phases[1] = []step{g.step(0, oneByOne, topic.kinds[0], nil)}
	return g.program
}

func TestProgramsRepeatAndCoverAllKinds(t *testing.T) {
	topics, used, none := readTopics(t), map[*kind]bool{}, regexp.MustCompile("^$")
	for seed := 1; seed <= 200; seed++ {
		p := generate(topics, seed, none)
		if again := generate(topics, seed, none); fmt.Sprint(p) != fmt.Sprint(again) {
			t.Fatalf("seed %d has two programs", seed)
		}
		for _, step := range slices.Concat(p.phases[:]...) {
			for _, s := range step.statements {
				used[s.kind] = true
			}
		}
	}
	for _, topic := range topics {
		for _, k := range topic.kinds {
			if !used[k] {
				t.Errorf("no seed up to 200 has the kind %q", k.name)
			}
		}
	}
}
