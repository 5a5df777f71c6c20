package main

import (
	"context"
	"runtime"

	"ticketing.example/internal/node"
	"ticketing.example/internal/setting"
	"ticketing.example/internal/socket"
)

// refuseProduction refuses the settings of a server that others rely on, unless this build has Linux's socket layer.
func (c *serveCmd) refuseProduction(ctx context.Context) error {
	if !socket.Portable {
		return nil
	}
	where := map[string]string{"darwin": "on macOS", "windows": "on Windows", "linux": "with the build tag portable"}[runtime.GOOS]
	if where == "" {
		where = "on " + runtime.GOOS
	}
	problem := "needs Linux: " + where + ", the server is for development only, and runs as one node in memory, on loopback"
	if c.StateDir.Value != "" {
		return setting.Refuse("STATE_DIR (--state-dir)", c.StateDir.Value, problem)
	}
	if name := c.firstClusterSetting(); name != "" {
		return &setting.Error{Name: name, Problem: problem}
	}
	for _, port := range []struct {
		name  string
		given setting.HostPort
	}{
		{"LISTEN_ADDR (--listen-addr)", c.ListenAddr}, {"ADMIN_ADDR (--admin-addr)", c.AdminAddr},
		{"HTTP_ADDR (--http-addr)", c.HTTPAddr}, {"V3_ADDR (--v3-addr)", c.V3Addr},
	} {
		if addr, err := node.Resolve(ctx, port.name, string(port.given)); err == nil && !addr.Loopback { // config reports an error
			return addr.Refuse(problem)
		}
	}
	return nil
}
