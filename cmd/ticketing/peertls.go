package main

import (
	"net"

	"ticketing.example/internal/config/credentials"
	"ticketing.example/internal/config/setting"
)

// checkPeerTLS verifies that the settings CLUSTER_TLS_* belong together, and returns the names among them.
func (c *serveCmd) checkPeerTLS(peerAddrs []string) (credentials.PeerNames, error) {
	names, err := c.peerNames()
	if err != nil {
		return nil, err
	}
	files := credentials.NodeTLS{Cert: c.ClusterTLSCertFile, Key: c.ClusterTLSKeyFile, CA: c.ClusterTLSCAFile, Names: names, PeerAddrs: peerAddrs}
	return names, files.Check()
}

// peerNames parses CLUSTER_TLS_PEER_NAMES.
func (c *serveCmd) peerNames() (credentials.PeerNames, error) {
	const variable = "CLUSTER_TLS_PEER_NAMES (--cluster-tls-peer-names)"
	given := c.ClusterTLSPeerNames
	if !given.Given {
		return nil, nil
	}
	if c.ClusterTLSCertFile.Value == "" {
		return nil, setting.Refuse(variable, given.Value, "needs CLUSTER_TLS_CERT_FILE, _KEY_FILE and _CA_FILE")
	}
	names := setting.List(given.Value)
	for _, name := range names {
		if !hostName.MatchString(name) && net.ParseIP(name) == nil {
			return nil, setting.Refuse(variable, given.Value, "must be comma-separated DNS names or IP addresses, without wildcards, ports or brackets")
		}
	}
	return names, nil
}

func (c *serveCmd) clientsCanActAsMembers() bool {
	if c.ClusterTLSPeerNames.Given || !c.ClusterTLSCAFile.Given || !c.TLSClientCAFile.Given {
		return false
	}
	return credentials.AcceptsClients(c.ClusterTLSCAFile.Value, c.TLSClientCAFile.Value)
}
