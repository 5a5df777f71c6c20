// Package report owns what the bench commands share to show a run: the HTML page with its SVG plots, and the
// progress bar. It measures nothing.
package report

import (
	"bytes"
	_ "embed"
	"html/template"
	"io"
)

//go:embed page.html
var frame string

// Write writes a self-contained HTML page. body is the template of its sections, and may pass a list of *Plot to
// the template "plots". The page's heading needs the keys Command, Started and Setup in data.
func Write(to io.Writer, body string, data map[string]any) error {
	page, err := template.New("page").Parse(frame + `{{define "body"}}` + body + `{{end}}`)
	if err != nil {
		return err
	}
	var b bytes.Buffer
	if err := page.Execute(&b, data); err != nil {
		return err
	}
	_, err = to.Write(b.Bytes())
	return err
}
