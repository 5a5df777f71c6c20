package admin

import (
	"crypto/sha256"
	"embed"
	"encoding/base64"
	"net/http"
	"regexp"
	"strings"
	"sync"
)

//go:embed page/dashboard.html
var pageHTML string

//go:embed page/dashboard.css
var pageCSS string

//go:embed page/*.js
var modules embed.FS

// pageJS returns the dashboard's script. It is built at first use, so that other commands do not start later.
var pageJS = sync.OnceValue(func() string {
	return "'use strict';\n{\n" + joinModules("dashboard.js", map[string]bool{}) + "}\n"
})

// pagePolicy returns the Content-Security-Policy. It allows only the page's own script and style, and requests
// to this server, so that markup in a key cannot run.
func pagePolicy() string {
	return strings.Join([]string{
		"default-src 'none'",
		"script-src '" + sourceHash(pageJS()) + "'",
		"style-src '" + sourceHash(pageCSS) + "'",
		"connect-src 'self'",
		"img-src data:",
		"base-uri 'none'",
		"form-action 'none'",
		"frame-ancestors 'none'",
	}, "; ")
}

var (
	importStatement = regexp.MustCompile(`(?m)^import \{(?:\s*\w+,)*\s*\w*\s*\} from "\./(\w+\.js)";\n`)
	exportKeyword   = regexp.MustCompile(`(?m)^export `)
)

// joinModules returns an ES module as a plain script, after those that it imports and that are not yet joined.
// They share one scope, so top-level names must be unique, and an import cannot rename.
func joinModules(name string, joined map[string]bool) string {
	if joined[name] {
		return ""
	}
	joined[name] = true
	source, err := modules.ReadFile("page/" + name)
	if err != nil {
		panic(err) // a misspelt import, which any test of the page finds
	}
	var script strings.Builder
	for _, match := range importStatement.FindAllSubmatch(source, -1) {
		script.WriteString(joinModules(string(match[1]), joined))
	}
	script.Write(exportKeyword.ReplaceAll(importStatement.ReplaceAll(source, nil), nil))
	return script.String()
}

// sourceHash names an inline script or style in a Content-Security-Policy.
func sourceHash(text string) string {
	sum := sha256.Sum256([]byte(text))
	return "sha256-" + base64.StdEncoding.EncodeToString(sum[:])
}

// handlePage serves the dashboard as one document, so that it works without internet access, behind a proxy that
// passes only listed paths, and behind a balancer whose nodes run different releases.
func handlePage(w http.ResponseWriter, _ *http.Request) {
	h := w.Header()
	h.Set("Content-Type", "text/html; charset=utf-8")
	h.Set("Content-Security-Policy", pagePolicy())
	strings.NewReplacer("/*css*/", pageCSS, "/*js*/", pageJS()).WriteString(w, pageHTML)
}
