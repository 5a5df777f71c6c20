package admin

import (
	"crypto/sha256"
	_ "embed" // the dashboard's parts
	"encoding/base64"
	"net/http"
	"strings"
)

//go:embed page/dashboard.html
var pageHTML string

//go:embed page/dashboard.css
var pageCSS string

//go:embed page/dashboard.js
var dashboardJS string

//go:embed page/text.js
var textJS string

//go:embed page/history.js
var historyJS string

var (
	pageJS = textJS + historyJS + dashboardJS

	// page is the dashboard as one self-contained document, so that it works without internet access.
	page = []byte(strings.NewReplacer("/*css*/", pageCSS, "/*js*/", pageJS).Replace(pageHTML))

	// pagePolicy is the Content-Security-Policy. It allows only the page's own script and style, and requests
	// to this server, so that markup in a key cannot run.
	pagePolicy = strings.Join([]string{
		"default-src 'none'",
		"script-src '" + sourceHash(pageJS) + "'",
		"style-src '" + sourceHash(pageCSS) + "'",
		"connect-src 'self'",
		"img-src data:",
		"base-uri 'none'",
		"form-action 'none'",
		"frame-ancestors 'none'",
	}, "; ")
)

// sourceHash names an inline script or style in a Content-Security-Policy.
func sourceHash(text string) string {
	sum := sha256.Sum256([]byte(text))
	return "sha256-" + base64.StdEncoding.EncodeToString(sum[:])
}

func handlePage(w http.ResponseWriter, _ *http.Request) {
	h := w.Header()
	h.Set("Content-Type", "text/html; charset=utf-8")
	h.Set("Content-Security-Policy", pagePolicy)
	w.Write(page)
}
