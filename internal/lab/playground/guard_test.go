package playground

import (
	"net/http"
	"net/http/httptest"
	"testing"
)

// No system can name the user of these requests, because they have no connection.
func TestUnknownUserActsOnlyThroughTheLink(t *testing.T) {
	const addr = "127.0.0.1:7000"
	link := (&Playground{key: "right"}).URL(addr)
	for name, c := range map[string]struct {
		key, opens, cookie string
		want               int
	}{
		"the link":         {"right", link, "", http.StatusOK},
		"only the address": {"right", "http://" + addr, "", http.StatusForbidden},
		"a wrong link":     {"right", link + "x", "", http.StatusForbidden},
		"a wrong cookie":   {"right", "http://" + addr, "aiondb-ha-demo-7000=wrong", http.StatusForbidden},
		"an empty key":     {"", "http://" + addr + "/?key=", "aiondb-ha-demo-7000=", http.StatusForbidden},
	} {
		handler := guard(c.key, http.HandlerFunc(func(http.ResponseWriter, *http.Request) {}))
		page, answer := httptest.NewRecorder(), httptest.NewRecorder()
		handler.ServeHTTP(page, httptest.NewRequestWithContext(t.Context(), http.MethodGet, c.opens, nil))
		action := httptest.NewRequestWithContext(t.Context(), http.MethodPost, "http://"+addr+"/v1/switchover", nil)
		action.Header.Set("Cookie", c.cookie)
		for _, cookie := range page.Result().Cookies() {
			action.AddCookie(cookie)
		}
		if handler.ServeHTTP(answer, action); page.Code != http.StatusOK || answer.Code != c.want {
			t.Errorf("%s: the page has the status %d and the action %d, want %d", name, page.Code, answer.Code, c.want)
		}
	}
}
