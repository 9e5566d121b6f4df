package e2e

import (
	"cmp"
	"encoding/json"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"time"
)

const (
	// alertMinutes is longer than the delay of every alert that is more than a reminder.
	alertMinutes = 90
	// alertScrapes are taken a second apart, and repeated in turn. So a finding that comes and goes fires no alert.
	alertScrapes = 3
)

// alertQuery is a query of the alerts at some minute, and the labels of its results.
type alertQuery struct {
	minute int
	query  string
	want   []string
}

func (o *onCall) expectAlerts(in incident) {
	pages := alertQuery{10, `group by (alertname) (ALERTS{alertstate="firing", severity="critical"})`, nil}
	for _, name := range in.pages {
		pages.want = append(pages.want, fmt.Sprintf("{alertname=%q}", name))
	}
	labels := cmp.Or(in.alert, fmt.Sprintf(`alertname="AiondbHaWarning", code=%q`, in.code))
	o.awaitAlerts(alertScrapes, pages,
		alertQuery{alertMinutes, `group(ALERTS{alertstate="firing", ` + labels + `})`, []string{"{}"}})
}

func (o *onCall) expectNoAlert() { o.awaitAlerts(1, alertQuery{alertMinutes, "ALERTS", nil}) }

// awaitAlerts waits until the shipped rules give some results. That may take a moment, because the scrapes stand for
// a lasting state, and the nodes do not all get there at once.
func (o *onCall) awaitAlerts(scrapes int, queries ...alertQuery) {
	type object = map[string]any
	rules, err := filepath.Abs("../../../deploy/prometheus/aiondb-ha.rules.yml")
	o.must(err)
	var tests []object
	for _, q := range queries {
		var samples []object
		for _, labels := range q.want {
			samples = append(samples, object{"labels": labels, "value": 1})
		}
		tests = append(tests, object{"expr": q.query, "eval_time": fmt.Sprint(q.minute, "m"), "exp_samples": samples})
	}
	var out []byte
	if !holdsAtPace(o.t, 20*time.Second, 2*time.Second, func() bool {
		var input []object
		for series, values := range o.scrape(scrapes) {
			input = append(input,
				object{"series": series, "values": strings.Join(slices.Repeat(values, alertMinutes/scrapes+1), " ")})
		}
		text, err := json.Marshal(object{"rule_files": []string{rules}, // JSON is YAML
			"tests": []object{{"interval": "1m", "input_series": input, "promql_expr_test": tests}}})
		o.must(cmp.Or(err, os.WriteFile(o.home+"/alerts.yml", text, 0o600)))
		out, err = exec.CommandContext(o.t.Context(), "promtool", "test", "rules", o.home+"/alerts.yml").CombinedOutput()
		return err == nil
	}) {
		o.t.Errorf("the alerts are wrong:\n%s", out)
	}
}

var scrapedSample = regexp.MustCompile(`(?m)^(aiondb_ha_\w+)(?:\{(.*)\})? (\S+)$`)

// scrape returns the values of each series of the running nodes, in the notation of promtool.
func (o *onCall) scrape(times int) map[string][]string {
	all, tick := map[string][]string{}, time.Tick(time.Second)
	for i := range times {
		if i > 0 {
			<-tick
		}
		for _, id := range o.running(0) {
			r, err := send(within(o.t, patience), http.MethodGet, "http://"+o.Node(id).APIAddr+"/metrics", "")
			if o.must(err); r.status != http.StatusOK {
				o.t.Fatalf("the metrics of node %d: %d %s", id, r.status, r.body)
			}
			for _, found := range scrapedSample.FindAllStringSubmatch(string(r.body), -1) {
				series := fmt.Sprintf(`%s{job="test",instance="%d",%s}`, found[1], id, found[2])
				if all[series] == nil {
					all[series] = slices.Repeat([]string{"stale"}, times)
				}
				all[series][i] = found[3]
			}
		}
	}
	return all
}
