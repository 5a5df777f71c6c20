package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"maps"
	"net"
	"slices"
	"strings"

	"ticketing.example/cmd/ticketing/prepare"
	"ticketing.example/internal/config/setting"
)

// checkPrepared validates the settings that cluster prepare has generated for a node, like serve --check. It
// runs on another host, so it skips the node's host names, limits and directories. complete is false if some
// of the named files exist only on the node; the settings are then only parsed.
func checkPrepared(settings prepare.Settings, complete bool) error {
	var environ []string
	for _, name := range slices.Sorted(maps.Keys(settings)) {
		environ = append(environ, name+"="+settings[name])
	}
	var commands cli
	parser, err := newParser(&commands, &process{stdout: io.Discard, stderr: io.Discard, environ: environ})
	if err != nil {
		return err
	}
	command, err := parser.Parse([]string{"serve"})
	if err != nil {
		return simplifyParseError(err)
	}
	for _, entry := range environ {
		name, _, _ := strings.Cut(entry, "=")
		isOfRuntime := strings.HasPrefix(name, "GO") // such as GOGC
		if slices.Contains(variablesOf(command.Selected()), name) || isOfRuntime || removedSettings[name] != "" {
			continue
		}
		if similar := misspelt(command.Selected(), []string{entry}); similar != nil {
			return fmt.Errorf("%s is no setting: did you mean %s?", name, similar[0].meant)
		}
		return fmt.Errorf("%s is no setting: ticketing serve --help lists them", name)
	}
	if !complete {
		return nil
	}
	c := &commands.Serve
	if c.History {
		c.HistoryLog = setting.Text{} // the file is on the node
	}
	for _, addr := range []*setting.HostPort{&c.ListenAddr, &c.AdminAddr, &c.HTTPAddr, &c.V3Addr} {
		if host, port, err := net.SplitHostPort(string(*addr)); err == nil && net.ParseIP(host) == nil {
			*addr = setting.HostPort(":" + port) // avoids a DNS lookup
		}
	}
	_, err = c.config(context.Background(), slog.New(slog.DiscardHandler))
	if refused, ok := errors.AsType[*setting.Error](err); ok && refused.Machine {
		return nil // only this machine cannot support the value
	}
	return err
}
