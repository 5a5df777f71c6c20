package main

import (
	"bytes"
	"fmt"
	"strings"

	"github.com/alecthomas/kong"

	"ticketing.example/cmd/ticketing/prepare"
)

// manCmd prints the manual page, ticketing(1). Its texts are those of --help.
type manCmd struct{}

// Run prints the page as roff source, with the macros of man(7).
func (manCmd) Run(p *process, ctx *kong.Context) error {
	page := &manualPage{}
	app := ctx.Model
	page.line(".TH", "TICKETING", "1", "", "ticketing "+currentBuild().Version)
	page.WriteString(".nh\n.ad l\n") // no hyphenation, so a flag's name stays on one line
	page.line(".SH", "NAME")
	page.text(app.Name + " - " + strings.TrimSuffix(lowerFirst(app.Help), "."))
	page.line(".SH", "SYNOPSIS")
	page.line(".B", app.Name)
	page.text("COMMAND [ARGUMENT...] [FLAGS]")
	page.line(".SH", "DESCRIPTION")
	page.text("Each flag lists its environment variable, as in ($TICKETING_ADDR). The flag takes precedence.")
	page.line(".SH", "COMMANDS")
	for _, command := range shownCommands(app.Node) {
		page.command(command)
	}
	page.line(".SH", "FILES")
	page.item(prepare.ClientEtc+"/"+prepare.EnvFile, "The address, secret and certificates for lock, acquire, release, inspect, ping "+
		"and bench failover. It is read only without --addr and TICKETING_ADDR.")
	page.line(".SH", "SEE ALSO")
	page.text(whereTheManualIs)
	_, err := p.stdout.Write(page.Bytes())
	return err
}

// manualPage is roff source under construction.
type manualPage struct{ bytes.Buffer }

// line writes a macro and its arguments.
func (m *manualPage) line(macro string, arguments ...string) {
	m.WriteString(macro)
	for _, a := range arguments {
		fmt.Fprintf(m, " \"%s\"", strings.ReplaceAll(roff(a), `"`, `\(dq`))
	}
	m.WriteByte('\n')
}

func (m *manualPage) text(text string) {
	for i, paragraph := range strings.Split(text, "\n") {
		if i > 0 {
			m.line(".br")
		}
		if strings.HasPrefix(paragraph, ".") || strings.HasPrefix(paragraph, "'") {
			m.WriteString(`\&`) // keeps roff from reading the line as a macro
		}
		m.WriteString(roff(paragraph) + "\n")
	}
}

// command writes the help of a command and of its subcommands.
func (m *manualPage) command(node *kong.Node) {
	m.line(".SS", "ticketing "+node.Summary())
	m.text(node.Help)
	if node.Detail != "" {
		m.line(".PP")
		m.text(node.Detail)
	}
	for _, argument := range node.Positional {
		m.item(argument.Summary(), helpText(argument))
	}
	for _, flag := range node.Flags {
		if !flag.Hidden {
			m.item(flag.String(), helpText(flag.Value))
		}
	}
	for _, child := range shownCommands(node) {
		m.command(child)
	}
}

// item writes a term and its meaning, indented.
func (m *manualPage) item(term, meaning string) {
	m.line(".TP")
	m.line(".B", term)
	m.text(meaning)
}

// roff escapes backslashes and hyphens. Only an escaped hyphen is rendered as the ASCII minus, which users
// must be able to copy.
func roff(text string) string {
	return strings.NewReplacer(`\`, `\e`, `-`, `\-`).Replace(text)
}

func lowerFirst(text string) string { return strings.ToLower(text[:1]) + text[1:] }
