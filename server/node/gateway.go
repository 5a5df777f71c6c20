package node

import (
	"context"
	"net"

	"ticketing.example/internal/base/sys"
	"ticketing.example/server/gateway"
)

// gatewayOwnFiles covers the gateway's listener and its connections to the server.
const gatewayOwnFiles = 32

// GatewayFiles is the minimum number of file descriptors for the gateway, which serves the HTTP API.
const GatewayFiles = gateway.MinConnections + gatewayOwnFiles

// bindGateway binds the HTTP API, if it is on.
func (n *node) bindGateway() (err error) {
	if n.HTTP == nil {
		return nil
	}
	if n.httpListener, err = gateway.Listen(n.HTTP.Bind); err != nil {
		return n.HTTP.bindError(err)
	}
	return nil
}

// startGateway serves the HTTP API until stop is called.
func (n *node) startGateway() (stop func()) {
	if n.httpListener == nil {
		return func() {}
	}
	cfg := gateway.Config{
		Dial:  func(context.Context) (net.Conn, error) { return n.server.Dial() },
		Ready: func() bool { return n.server.Ready() && !n.hung.Load() && (n.member == nil || n.member.Ready()) },
		Name:  "all callers", Secrets: n.Server.Secrets, TLS: n.Server.TLS, Processors: n.Server.Processors, Logger: n.log,

		Access: n.Server.Access, Denied: n.server.NoteDenial,
		OldSecret:   func(user, client string) { n.oldSecrets.note(n.log, user, client) },
		Connections: n.gatewayConnections(),
		Waiters:     max(1, n.Server.MaxTotalWaiters/2), // the rest is for clients of LISTEN_ADDR and V3_ADDR
	}
	if n.member != nil {
		cfg.Dial, cfg.Name = n.member.DialLeader, cfg.Name+" of "+n.Cluster.Node
		cfg.Unfit = n.member.WhyUnfitForCallers
	}
	if cfg.Connections < gateway.MaxConnections {
		n.log.Warn("RLIMIT_NOFILE limits the HTTP API", "connections", cfg.Connections)
	}
	n.gateway = gateway.New(cfg)
	return inBackground(func(ctx context.Context) {
		if err := n.gateway.Serve(ctx, n.httpListener); err != nil {
			n.log.Error("the HTTP API failed; other ports are still served", "error", err)
		}
	})
}

// gatewayConnections returns the gateway's connection limit: the descriptors that nothing else may need.
func (n *node) gatewayConnections() int {
	taken := FilesNeeded(n.Server.MaxConnections, n.Server.Loops, gatewayOwnFiles)
	if n.member != nil {
		taken += ClusterFiles
	}
	limit, err := sys.RaiseFileLimit()
	if err != nil || limit < taken+gateway.MinConnections {
		return gateway.MinConnections
	}
	return int(min(limit-taken, gateway.MaxConnections))
}
