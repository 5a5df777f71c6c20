package main

import (
	"embed"
	"fmt"
	"reflect"
	"slices"
	"strings"

	"github.com/alecthomas/kong"

	"ticketing.example/internal/config/setting"
)

//go:embed completions
var completions embed.FS

type completionCmd struct {
	Shell setting.Word `arg:"" range:"bash/zsh/fish" help:"Shell: bash, zsh or fish."`
}

// Help is shown by --help.
func (completionCmd) Help() string {
	return "To load it:\n\n" +
		"  bash: source <(ticketing completion bash)\n" +
		"  zsh:  source <(ticketing completion zsh), after compinit\n" +
		"  fish: ticketing completion fish | source\n\n" +
		"Packages install it for all users."
}

// Run prints the script that makes a shell complete the command line.
func (c *completionCmd) Run(p *process) error {
	script, err := completions.ReadFile("completions/ticketing." + string(c.Shell))
	if err != nil {
		return err
	}
	_, err = p.stdout.Write(script)
	return err
}

// completeCmd is the hidden command that the completion scripts call.
type completeCmd struct {
	Words []string `arg:"" optional:"" passthrough:"" help:"The arguments so far; the last one is being typed."`
}

// Run prints one suggestion per line, followed by a tab and its description.
func (c *completeCmd) Run(p *process, ctx *kong.Context) error {
	words := c.Words
	if len(words) > 0 && words[0] == "--" {
		words = words[1:]
	}
	for _, s := range suggest(ctx.Model.Node, words) {
		line := strings.TrimSuffix(s.word+"\t"+s.meaning, "\t")
		if _, err := fmt.Fprintln(p.stdout, line); err != nil {
			return err
		}
	}
	return nil
}

type suggestion struct{ word, meaning string }

// suggest returns the completions of the last word: commands, flags, or the allowed values of a setting. An
// empty result lets the shell complete file names.
func suggest(node *kong.Node, words []string) (all []suggestion) {
	if len(words) == 0 {
		words = []string{""}
	}
	if len(words) > 1 && words[0] == "help" {
		words = words[1:]
	}
	last := words[len(words)-1]
	var valueOf *kong.Value // the flag whose value comes next, if any
	for _, word := range words[:len(words)-1] {
		flag, child := flagOf(node, word), childOf(node, word)
		switch {
		case valueOf != nil:
			valueOf = nil
		case flag != nil && !flag.IsBool():
			valueOf = flag.Value
		case child != nil:
			node = child
		}
	}
	add := func(word, meaning string) {
		if strings.HasPrefix(word, last) {
			meaning, _, _ = strings.Cut(meaning, ". ")
			all = append(all, suggestion{word, strings.TrimSuffix(meaning, ".")})
		}
	}
	name, _, assigned := strings.Cut(last, "=")
	flag := flagOf(node, name)
	switch {
	case valueOf != nil:
		for _, value := range allowedWords(valueOf) {
			add(value, "")
		}
	case assigned && flag != nil:
		for _, value := range allowedWords(flag.Value) {
			add(name+"="+value, "")
		}
	case strings.HasPrefix(last, "-"):
		for _, flag := range offeredFlags(node) {
			add("--"+flag.Name, flag.Help)
		}
	default:
		for _, child := range shownCommands(node) {
			add(child.Name, child.Help)
		}
		for _, argument := range node.Positional {
			for _, value := range allowedWords(argument) {
				add(value, "")
			}
		}
	}
	return all
}

func childOf(node *kong.Node, name string) *kong.Node {
	i := slices.IndexFunc(node.Children, func(child *kong.Node) bool { return child.Name == name })
	if i < 0 {
		return nil
	}
	return node.Children[i]
}

func flagOf(node *kong.Node, word string) *kong.Flag {
	for _, flag := range offeredFlags(node) {
		if "--"+flag.Name == word {
			return flag
		}
	}
	return nil
}

// offeredFlags returns the flags that may follow a command: its own, those of its default subcommand, and --help.
func offeredFlags(node *kong.Node) []*kong.Flag {
	if node.DefaultCmd != nil {
		node = node.DefaultCmd
	}
	return slices.Concat(node.AllFlags(true)...)
}

// shownCommands returns the commands that --help lists.
func shownCommands(node *kong.Node) []*kong.Node {
	return slices.DeleteFunc(slices.Clone(node.Children), func(child *kong.Node) bool { return child.Hidden })
}

// allowedWords returns the values of a setting that allows only certain words.
func allowedWords(value *kong.Value) []string {
	switch value.Target.Type() {
	case reflect.TypeFor[setting.Word](), reflect.TypeFor[setting.Toggle]():
		return strings.Split(value.Tag.Get("range"), "/")
	}
	return nil
}
