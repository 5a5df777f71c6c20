package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"os"
	"strings"
	"syscall"

	"ticketing.example/internal/api"
	"ticketing.example/internal/config/credentials"
	"ticketing.example/internal/config/setting"
)

// reloadCmd makes a node reload its secrets and certificates. Unlike SIGHUP, it reports a failed reload.
type reloadCmd struct {
	AdminAddr setting.HostPort `env:"ADMIN_ADDR" default:"127.0.0.1:5280" range:"host:port" empty:"off" placeholder:"HOST:PORT" help:"The admin endpoint of the node."`
	tokenFlag
	PID setting.Count `name:"pid" range:"1..4194304" placeholder:"N" help:"For service managers: if the admin endpoint cannot be used, send SIGHUP to this process and run serve --check."`
}

// Run requests the reload and waits for its result. With --pid, it falls back to SIGHUP if the admin endpoint
// cannot be used.
func (c *reloadCmd) Run(ctx context.Context, p *process) error {
	err := c.requestReload(ctx)
	if err == nil {
		_, err = fmt.Fprintln(p.stdout, "reloaded")
		return err
	}
	// SIGHUP needs --pid, and is pointless if the node has tried the reload and failed.
	if refused, ok := errors.AsType[*api.Refusal](err); c.PID == 0 || ok && strings.HasPrefix(refused.Error(), api.ReloadFailed) {
		return err
	}
	p.printError(fmt.Errorf("%w; sending SIGHUP and checking the files instead", err))
	server, err := os.FindProcess(int(c.PID))
	if err == nil {
		err = server.Signal(syscall.SIGHUP)
	}
	if err != nil {
		return fmt.Errorf("SIGHUP to process %d: %w", c.PID, err)
	}
	return p.run(ctx, []string{"serve", "--check"})
}

func (c *reloadCmd) requestReload(ctx context.Context) error {
	if c.AdminAddr == "" {
		return setting.Refuse("ADMIN_ADDR (--admin-addr)", "", "must be the host:port of the node's admin endpoint")
	}
	token, err := credentials.AdminToken(c.AdminTokenFile)
	if err != nil {
		return err
	}
	body, err := json.Marshal(api.Reload{PID: int(c.PID)})
	if err != nil {
		return err
	}
	_, err = api.Do(ctx, string(c.AdminAddr), token, http.MethodPost, "/reload", body)
	return adminFailed("node at "+string(c.AdminAddr), err)
}
