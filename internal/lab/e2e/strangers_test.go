package e2e

import (
	"net/http"
	"net/http/cookiejar"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/aiondb/aiondb-ha/internal/lab/localcluster"
)

// Strangers open more requests than a node handles at a time, and complete none. The load
// balancer's probe is still answered.
func TestProbesAnswerWhileStrangersHoldRequests(t *testing.T) {
	const requests = 600 // more than there are connections, and than there are places
	n := startNodes(t, 1)
	if status := n.probe("/primary"); status != http.StatusOK {
		t.Fatalf("control: /primary answers %d", status)
	}
	for range requests {
		n.sendRaw("POST /v1/session HTTP/1.1\r\nHost: localhost\r\nContent-Length: 100\r\n\r\n{")
	}
	var status int
	if holdsWithin(t, time.Second, func() bool { status = n.probe("/primary"); return status != http.StatusOK }) {
		misbehaved(t, "the primary's probe fails", "/primary %d during %d unfinished requests", status, requests)
	}
}

// page sends a request as a browser does for a page, site being how that page relates to the node's own.
func page(t *testing.T, client *http.Client, method, url, site, body string) *http.Response {
	t.Helper()
	req, err := http.NewRequestWithContext(t.Context(), method, url, strings.NewReader(body))
	if err != nil {
		t.Fatal(err)
	}
	req.Header.Set("Sec-Fetch-Site", site)
	resp, err := client.Do(req)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = resp.Body.Close() })
	return resp
}

// An operator logs in, and visits a web server on another port of the same host. What the browser sends there does not
// let that server act as the operator.
func TestSessionIsNoUseToOtherPorts(t *testing.T) {
	const token = "operator-operator-operator-operator"
	n := launchNodes(t, localcluster.Config{Nodes: 1, Env: []string{"AIONDB_HA_API_TOKEN=" + token}})
	await(t, "the node is primary", func() bool { return n.probe("/primary") == http.StatusOK })
	api := "http://" + n.Node(1).APIAddr
	resp := page(t, http.DefaultClient, http.MethodPut, api+"/v1/kv/key", "same-origin", "mine")
	if resp.StatusCode != http.StatusUnauthorized {
		t.Fatalf("control: a write without a session: status %d", resp.StatusCode)
	}
	var stolen []*http.Cookie
	other := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) { stolen = r.Cookies() }))
	defer other.Close()
	jar, err := cookiejar.New(nil)
	n.must(err)
	browser := &http.Client{Jar: jar}
	resp = page(t, browser, http.MethodPost, api+"/v1/session", "same-origin", `{"token":"`+token+`"}`)
	if resp.StatusCode != http.StatusOK {
		t.Fatalf("logging in: status %d", resp.StatusCode)
	}
	page(t, browser, http.MethodGet, other.URL, "same-site", "")

	req, err := http.NewRequestWithContext(t.Context(), http.MethodPut, api+"/v1/kv/key", strings.NewReader("theirs"))
	n.must(err)
	req.Header.Set("Sec-Fetch-Site", "same-origin") // any program can send this header
	for _, cookie := range stolen {
		req.AddCookie(cookie)
	}
	resp, err = http.DefaultClient.Do(req)
	n.must(err)
	defer resp.Body.Close()
	if resp.StatusCode == http.StatusOK {
		misbehaved(t, "another web server on the host can write as the operator", "PUT %d with %d cookie", resp.StatusCode,
			len(stolen))
	}
}

// A page of another site opens event streams on a node that asks for no token. The operator's dashboard gets one.
func TestOtherSitesTakeNoEventStreams(t *testing.T) {
	const streams = 100
	n := startNodes(t, 1)
	events := "http://" + n.Node(1).APIAddr + "/v1/events"
	if resp := page(t, http.DefaultClient, http.MethodGet, events, "same-origin", ""); resp.StatusCode != http.StatusOK {
		t.Fatalf("control: the dashboard's event stream: status %d", resp.StatusCode)
	}
	opened := 0
	for range streams {
		if page(t, http.DefaultClient, http.MethodGet, events, "cross-site", "").StatusCode == http.StatusOK {
			opened++
		}
	}
	if resp := page(t, http.DefaultClient, http.MethodGet, events, "same-origin", ""); resp.StatusCode != http.StatusOK {
		misbehaved(t, "the dashboard receives no events", "status %d, %d streams open to another site", resp.StatusCode,
			opened)
	}
}
