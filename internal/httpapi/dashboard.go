package httpapi

import (
	"crypto/sha256"
	"embed"
	"encoding/base64"
	"net/http"
	"strconv"
	"strings"
)

// The dashboard is a single page. It needs only this API and no other files or
// hosts, so it works without access to the internet.
//
//go:embed dashboard/*.html dashboard/*.css dashboard/*.js
var pageFiles embed.FS

// joined returns files of the dashboard as one text.
func joined(names ...string) (text string) {
	for _, name := range names {
		part, _ := pageFiles.ReadFile("dashboard/" + name) // they are embedded
		text += string(part)
	}
	return text
}

// Dashboard returns the handler of the page alone, for the demo.
func Dashboard() http.Handler { return newPage() }

// page is the document and its Content-Security-Policy.
type page struct {
	html   string
	policy string
}

// newPage inserts style and script into the page. The policy has the hashes of
// both, so that the browser runs no other script, whatever the keys and addresses
// on the page contain.
func newPage() page {
	pageHTML, pageCSS := joined("page.html"), joined("style.css", "history.css")
	pageJS := joined("dom.js", "links.js", "timeline.js", "failovers.js", "operations.js", "database.js", "demo.js",
		"script.js")
	html := strings.NewReplacer("/*STYLE*/", pageCSS, "/*SCRIPT*/", pageJS).Replace(pageHTML)
	return page{
		html: html,
		policy: strings.Join([]string{
			"default-src 'none'",
			"script-src " + hashSource(pageJS),
			"style-src " + hashSource(pageCSS),
			"img-src data:",
			"connect-src 'self'",
			"base-uri 'none'",
			"form-action 'none'",
			"frame-ancestors 'none'",
		}, "; "),
	}
}

func hashSource(text string) string {
	sum := sha256.Sum256([]byte(text))
	return "'sha256-" + base64.StdEncoding.EncodeToString(sum[:]) + "'"
}

func (p page) ServeHTTP(w http.ResponseWriter, _ *http.Request) {
	h := w.Header()
	h.Set("Content-Type", "text/html; charset=utf-8")
	h.Set("Content-Security-Policy", p.policy)
	h.Set("Content-Length", strconv.Itoa(len(p.html)))
	_, _ = w.Write([]byte(p.html))
}
