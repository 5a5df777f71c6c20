package main

import (
	"context"
	"runtime"

	"ticketing.example/internal/config/setting"
	"ticketing.example/loop/socket"
	"ticketing.example/server/node"
)

// refuseProduction limits a server to development use if it was built with the portable socket layer, as on
// macOS and Windows.
func (c *serveCmd) refuseProduction(ctx context.Context) error {
	if !socket.Portable {
		return nil
	}
	return c.limitToDevelopment(ctx)
}

// limitToDevelopment allows only a single in-memory node on loopback. It replaces each host name with the
// address that it has checked, so that a second lookup cannot yield another.
func (c *serveCmd) limitToDevelopment(ctx context.Context) error {
	platform := map[string]string{"darwin": "on macOS", "windows": "on Windows", "linux": "with the build tag portable"}[runtime.GOOS]
	if platform == "" {
		platform = "on " + runtime.GOOS
	}
	problem := "needs Linux: " + platform + ", the server is for development only, and runs as one node in memory, on loopback"
	if c.StateDir.Value != "" {
		return setting.Refuse("STATE_DIR (--state-dir)", c.StateDir.Value, problem)
	}
	if name := c.firstClusterSetting(); name != "" {
		return &setting.Error{Name: name, Problem: problem}
	}
	for _, port := range []struct {
		name  string
		given *setting.HostPort
	}{
		{"LISTEN_ADDR (--listen-addr)", &c.ListenAddr}, {"ADMIN_ADDR (--admin-addr)", &c.AdminAddr},
		{"HTTP_ADDR (--http-addr)", &c.HTTPAddr}, {"V3_ADDR (--v3-addr)", &c.V3Addr},
	} {
		if *port.given == "" {
			continue
		}
		addr, err := node.Resolve(ctx, port.name, string(*port.given))
		if err != nil {
			return err
		}
		if !addr.Loopback {
			return addr.Refuse(problem)
		}
		*port.given = setting.HostPort(addr.Bind)
	}
	return nil
}
