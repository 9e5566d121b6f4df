package main

import (
	"cmp"
	"errors"
	"fmt"
	"strings"

	"github.com/aiondb/aiondb-ha/api"
	"github.com/aiondb/aiondb-ha/internal/findings"
	"github.com/aiondb/aiondb-ha/internal/term"
	"github.com/aiondb/aiondb-ha/protocol"
)

// The exit codes of a monitoring plugin.
const (
	checkOK exitCode = iota
	checkWarning
	checkCritical
	checkUnknown
)

// askVerdict returns the verdict of a node, and its status.
func (a *app) askVerdict(in *input) (api.Verdict, api.Status, error) {
	c, err := a.client(in)
	if err != nil {
		return api.Verdict{}, api.Status{}, err
	}
	own, err := c.Status(a.ctx)
	if err != nil {
		return api.Verdict{}, own, err
	}
	if v, s, err := c.Verdict(a.ctx); err == nil && v.Findings != nil {
		return v, s, nil
	}
	// The node is of an earlier release, or has had no time to ask the others.
	nodes, err := c.Nodes(a.ctx)
	return findings.JudgeAlone(own, nodes), own, err
}

// verdictTable returns the first rows of the status.
func verdictTable(v api.Verdict, style term.Style) *term.Table {
	tab := term.NewTable()
	row := func(name string, severity protocol.Severity, text string) {
		switch text = term.Safe(text); severity {
		case protocol.SeverityCritical:
			text = style.Red(text)
		case protocol.SeverityWarning:
			text = style.Yellow(text)
		}
		tab.Row(style.Dim(name), text)
	}
	row("verdict", v.Severity, v.Title)
	row("next", "", cmp.Or(v.Next, "Nothing to do."))
	page := ""
	for _, f := range v.Findings {
		row("finding", f.Severity, describeFinding(f))
		page = cmp.Or(page, findings.Runbook(f.Code))
	}
	if page != "" {
		row("runbook", "", page)
	}
	return tab
}

func describeFinding(f protocol.Finding) string {
	return fmt.Sprintf("%s [%s] %s", f.Severity, f.Code, f.Text)
}

// checkStatus runs status --check. It reports a failure on standard output too, because Nagios reads nothing else.
func (a *app) checkStatus(in *input) error {
	v, s, err := a.askVerdict(in)
	code, word := checkOK, "OK"
	switch {
	case err != nil && in.json:
		return cmp.Or(a.object(map[string]string{"error": explain(err).Error()}), err)
	case err != nil:
		fmt.Fprintln(a.stdout, "UNKNOWN: "+pluginText(strings.TrimSuffix(explain(err).Error()+"; "+a.machineHint(err), "; ")))
		return checkUnknown
	case v.Severity == protocol.SeverityCritical:
		code, word = checkCritical, "CRITICAL"
	case v.Severity == protocol.SeverityWarning:
		code, word = checkWarning, "WARNING"
	}
	if in.json {
		err = a.object(s)
	} else {
		_, err = fmt.Fprint(a.stdout, word+": "+pluginOutput(v))
	}
	return cmp.Or[error](err, code)
}

// pluginOutput returns a line with the verdict, the first finding and performance data, and then the details.
func pluginOutput(v api.Verdict) string {
	summary, details, counts := v.Title, "", map[protocol.Severity]int{}
	if v.Next != "" {
		details = pluginText(v.Next) + "\n"
	}
	for i, f := range v.Findings {
		if counts[f.Severity]++; i == 0 {
			summary += " [" + f.Code + "]"
		}
		details += pluginText(describeFinding(f)) + "\n"
	}
	return fmt.Sprintf("%s | critical=%d warning=%d info=%d\n%s", pluginText(summary), counts[protocol.SeverityCritical],
		counts[protocol.SeverityWarning], counts[protocol.SeverityInfo], details)
}

// pluginText returns text as one line without the character that begins a plugin's performance data.
func pluginText(text string) string { return strings.ReplaceAll(term.Safe(text), "|", "¦") }

// failedCheck reports whether status --check has ended without a verdict. A monitor would take the usual exit codes for
// one. It reads the arguments, because a wrong flag ends their parsing.
func failedCheck(command string, args []string, err error) bool {
	if command != "aiondb-ha status" || err == nil || errors.As(err, new(exitCode)) {
		return false
	}
	for _, arg := range args {
		if arg == "--check" || strings.HasPrefix(arg, "--check=") && arg != "--check=false" {
			return true
		}
	}
	return false
}
