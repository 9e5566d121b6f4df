package proxy

import (
	"errors"
	"io/fs"
	"maps"
	"path/filepath"
	"slices"

	"github.com/aiondb/aiondb-ha/api"
	"github.com/aiondb/aiondb-ha/internal/durable"
	"github.com/aiondb/aiondb-ha/protocol"
)

// memory is the content of Config.MembersFile.
type memory struct {
	Given   []string                   `json:"given"`   // the URLs that the proxy was started with
	Members map[protocol.NodeID]string `json:"members"` // those that the nodes have announced
}

// givenURLs returns the addresses that the proxy was given.
func (m *members) givenURLs() (all []string) {
	for _, p := range m.given {
		if p.url != nil {
			all = append(all, p.url.String())
		}
	}
	return all
}

// load reads the members of the last run. A proxy whose addresses are all new may be meant for another cluster.
func (m *members) load() {
	if m.file == "" {
		return
	}
	var last memory
	if err := durable.ReadJSON(m.file, &last); err != nil {
		if !errors.Is(err, fs.ErrNotExist) {
			m.feed.log.Warn("cannot read the members of the last run, so one address in --api must answer", "error", err)
		}
		return
	}
	known := slices.AppendSeq(last.Given, maps.Values(last.Members))
	if !slices.ContainsFunc(m.givenURLs(), func(address string) bool { return slices.Contains(known, address) }) {
		return
	}
	m.saved, m.remembered = last.Members, map[protocol.NodeID]string{}
	for id, address := range last.Members {
		u, err := api.ParseAddress(address)
		safe := func(p *peer) bool {
			return p.url != nil && m.mayFollow(u, p.url, api.Loopback(p.url.Hostname())) == nil
		}
		if err == nil && slices.ContainsFunc(m.given, safe) {
			m.remembered[id] = u.String()
		}
	}
}

// known returns the announced members, and those of the last run that may still be members.
func (m *members) known() map[protocol.NodeID]string {
	all := map[protocol.NodeID]string{}
	maps.Copy(all, m.remembered)
	maps.Copy(all, m.announced)
	return all
}

// recall follows the members of the last run if no other node names a primary. The given addresses come first, because
// they may lead to a new cluster, and the proxy would prefer the higher epoch of the former one.
func (m *members) recall(v *view) {
	if informant, _ := m.feed.informant(); informant == nil || v.address == "" || v.phase == api.PhaseNone {
		m.announced, m.remembered = m.known(), nil
	}
}

// save writes the members if they have changed. A proxy that was given them all needs no file.
func (m *members) save() {
	now := memory{Given: m.givenURLs(), Members: m.known()}
	isNew := func(address string) bool { return !slices.Contains(now.Given, address) }
	if m.file == "" || maps.Equal(now.Members, m.saved) ||
		m.saved == nil && !slices.ContainsFunc(slices.Collect(maps.Values(now.Members)), isNew) {
		return
	}
	err := durable.MkdirAll(filepath.Dir(m.file))
	if err == nil {
		err = durable.ReplaceJSON(m.file, now)
	}
	if err == nil {
		m.saved = now.Members
	} else if !m.unsaved {
		m.feed.log.Warn("cannot save the members, so one address in --api must answer at the next start: see --state-dir",
			"error", err)
	}
	m.unsaved = err != nil
}
