package main

import (
	"fmt"
	"strings"

	"github.com/alecthomas/kong"
)

type helpCmd struct {
	Command []string `arg:"" optional:"" passthrough:"" help:"Command and subcommand. Further arguments are ignored."`
}

// Run prints what --help prints. It only looks up the command, so that no argument can make it run.
func (c *helpCmd) Run(ctx *kong.Context) error {
	node := ctx.Model.Node
	path := []*kong.Path{{App: ctx.Model, Flags: node.Flags}}
	for _, word := range c.Command {
		child := childOf(node, word)
		if child == nil {
			if needsSubcommand(node) && !strings.HasPrefix(word, "-") {
				return settingFailed(fmt.Errorf("unknown command %q; %s --help lists them", word, node.FullPath()))
			}
			break
		}
		path = append(path, &kong.Path{Parent: node, Command: child, Flags: child.Flags})
		node = child
	}
	ctx.Path = path
	return ctx.PrintUsage(false)
}

func needsSubcommand(node *kong.Node) bool { return len(node.Children) > 0 && node.DefaultCmd == nil }
