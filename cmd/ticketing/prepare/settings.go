package prepare

import (
	"errors"
	"maps"
	"net"
	"os"
	"path"
	"regexp"
	"slices"
	"strings"

	"ticketing.example/internal/config/credentials"
	"ticketing.example/internal/config/setting"
)

// Settings are environment variables, by name.
type Settings map[string]string

const commonTemplate = `# Settings of all nodes; "man ticketing" lists them. Those of one node go into
# NAME.env, beside this file. After a change, run "ticketing cluster apply".

# The name in the dashboard, which tells production from staging. Set it before
# the first "apply": once a node has started, the cluster cannot be renamed.
#CLUSTER_NAME=production

# How long a job may hold a lock.
MAX_HOLD=24h

LOG_FORMAT=json

# A restart forgets what "ticketing history" shows. This also writes it to the journal.
#HISTORY_LOG=-

# What is normal for your keys, by prefix: the longest hold, or an election.
#KEY_GROUPS=order/=30s,nightly-report=45m,scheduler=leader

# For Prometheus on another host, which gets the file read-token.
#ADMIN_ADDR=0.0.0.0:5280
#ADMIN_REQUIRE_TOKEN=true
`

// maxSourceBytes is the size of the largest file that a server reads.
const maxSourceBytes = 1 << 20

var (
	// derivedSettings follow from the command's arguments and the secrets file, so the operator cannot set
	// them.
	derivedSettings = []string{"CLUSTER_NODE_ID", "CLUSTER_PEERS", "AUTH_SECRET", "AUTH_SECRET_FILE"}
	// clusterWideSettings may appear only in common.env, and perNodeSettings only in a node's NAME.env.
	clusterWideSettings = []string{"CLUSTER_NAME", "MAX_HOLD", "ACCESS_FILE", "ADMIN_REQUIRE_TOKEN", "KEY_GROUPS"}
	perNodeSettings     = []string{"CLUSTER_JOIN", "V3_SLOT", "CLUSTER_TLS_CERT_FILE", "CLUSTER_TLS_KEY_FILE"}
)

// configure computes the settings of each Folder, the files to install on one node or on clients. A node gets
// the defaults, overridden by common.env, overridden by its NAME.env.
func (p *preparation) configure() error {
	common, err := p.readSettings(CommonFile, commonTemplate, perNodeSettings, "concerns one node: put it into "+p.path("NAME.env"))
	if err != nil {
		return err
	}
	rules, given := common["ACCESS_FILE"]
	p.accessRulesOff = given && rules == ""
	var addrs []string
	for _, m := range p.record.Nodes {
		own, err := p.readSettings(m.Name+".env", "", clusterWideSettings, "must be equal on all nodes: put it into "+p.path(CommonFile))
		if err != nil {
			return err
		}
		f, err := p.configureNode(m, common, own)
		if err != nil {
			return err
		}
		p.Result.Nodes = append(p.Result.Nodes, f)
		if !slices.Contains(addrs, f.ClientAddr) { // nodes behind a load balancer share an address
			addrs = append(addrs, f.ClientAddr)
		}
	}
	for i, m := range p.record.Nodes {
		p.updatePeers(m)
		p.Result.Nodes[i].Settings["CLUSTER_PEERS"] = strings.Join(m.Peers, ",")
	}
	p.Client = &Folder{Node: Node{Name: ClientFolder}, New: len(p.record.Files) == 0, Settings: clientSettings(strings.Join(addrs, ","), ClientEtc)}
	p.noteUnusedSettings()
	return nil
}

// clientSettings returns the settings of a client folder that is installed as dir.
func clientSettings(addrs, dir string) Settings {
	return Settings{"TICKETING_ADDR": addrs, "AUTH_SECRET_FILE": dir + "/" + SecretsFile, "TICKETING_TLS_CA": dir + "/" + ClientsCAFile}
}

// noteUnusedSettings warns of a file such as N1.env that matches no node, since the operator may believe that
// it applies.
func (p *preparation) noteUnusedSettings() {
	entries, _ := os.ReadDir(p.Dir) // the directory may not exist yet
	for _, entry := range entries {
		if node, ok := strings.CutSuffix(entry.Name(), ".env"); ok && entry.Name() != CommonFile && p.record.find(node) == nil {
			p.Notes = append(p.Notes, p.path(entry.Name())+" is ignored: there is no node "+node)
		}
	}
}

func (p *preparation) configureNode(m *member, common, own Settings) (*Folder, error) {
	s := m.defaults()
	if rules, given := common["ACCESS_FILE"]; p.hasAccessFile && (!given || rules != "") {
		s["ACCESS_FILE"], s["ADMIN_REQUIRE_TOKEN"] = Etc+"/"+accessFile, "true" // the admin port shows every user's keys
	}
	maps.Copy(s, common)
	maps.Copy(s, own)
	if s["ACCESS_FILE"] == "" {
		delete(s, "ACCESS_FILE")
	}
	addressOf := func(listener string) string {
		_, port, _ := net.SplitHostPort(s[listener])
		return net.JoinHostPort(m.Hosts[0], port)
	}
	f := &Folder{Node: m.Node, Settings: s, New: m.Peers == nil, PeerAddr: addressOf("CLUSTER_LISTEN"), ClientAddr: addressOf("LISTEN_ADDR")}
	for _, listener := range []string{"CLUSTER_LISTEN", "LISTEN_ADDR"} {
		if !setting.HostPort(addressOf(listener)).Connectable() {
			return nil, inputErrorf("%s of %s is %q: must be host:port, with a port other than 0", listener, m.Name, s[listener])
		}
	}
	if advertised, given := s["CLUSTER_ADVERTISE_CLIENT"]; given {
		f.ClientAddr = advertised
		if !setting.HostPort(advertised).Connectable() {
			return nil, inputErrorf("CLUSTER_ADVERTISE_CLIENT of %s is %q: must be a host:port that clients can connect to", m.Name, advertised)
		}
	}
	s["CLUSTER_ADVERTISE_CLIENT"] = f.ClientAddr
	for _, other := range p.Result.Nodes {
		if strings.EqualFold(other.PeerAddr, f.PeerAddr) {
			return nil, inputErrorf("duplicate address: %s and %s are both at %s; give each its own host, or use --remove=%s", other.Name, f.Name, f.PeerAddr, other.Name)
		}
	}
	return f, nil
}

// defaults returns a node's default settings. It listens on all interfaces, because a host's public address
// may not be a local one. Nodes on loopback share a machine, so each binds only its own address.
func (m *member) defaults() Settings {
	listen, admin := "0.0.0.0", "127.0.0.1"
	switch ip := net.ParseIP(m.Hosts[0]); {
	case ip.IsLoopback() || m.Hosts[0] == "localhost":
		listen, admin = m.Hosts[0], m.Hosts[0]
	case ip != nil && ip.To4() == nil:
		listen = "::"
	}
	s := Settings{
		"LISTEN_ADDR": net.JoinHostPort(listen, "5225"), "HTTP_ADDR": net.JoinHostPort(listen, "5270"),
		"ADMIN_ADDR": net.JoinHostPort(admin, "5280"), "CLUSTER_LISTEN": net.JoinHostPort(listen, "5290"),
		"CLUSTER_NODE_ID": m.Name, "CLUSTER_DATA_DIR": "/var/lib/ticketing", "MAX_HOLD": "24h",
	}
	for variable, file := range map[string]string{
		"AUTH_SECRET_FILE": SecretsFile, "ADMIN_TOKEN_FILE": AdminTokenFile, "ADMIN_READ_TOKEN_FILE": readTokenFile,
		"TLS_CERT_FILE": m.Name + "-server.crt", "TLS_KEY_FILE": m.Name + "-server.key",
		"CLUSTER_TLS_CERT_FILE": m.Name + ".crt", "CLUSTER_TLS_KEY_FILE": m.Name + ".key", "CLUSTER_TLS_CA_FILE": nodesCAFile,
	} {
		s[variable] = Etc + "/" + file
	}
	if m.Round > 0 { // m is no initial member
		s["CLUSTER_JOIN"] = "true"
	}
	return s
}

func isFileSetting(variable string) bool {
	return strings.HasSuffix(variable, "_FILE") || variable == "TICKETING_TLS_CA"
}

// isPathSetting also covers the files and directories that a node writes, and a client's certificate.
func isPathSetting(variable string) bool {
	isWritten := strings.HasSuffix(variable, "_DIR") || variable == "HISTORY_LOG"
	return isFileSetting(variable) || isWritten || strings.HasPrefix(variable, "TICKETING_TLS_")
}

func hostOf(addr string) string {
	host, _, _ := net.SplitHostPort(addr)
	return host
}

// readSettings parses an environment file, or the text ifMissing if there is none. A variable in misplaced is an
// error, with why as its text. The last assignment to a variable wins.
func (p *preparation) readSettings(name, ifMissing string, misplaced []string, why string) (Settings, error) {
	text, err := credentials.ReadText(p.path(name), maxSourceBytes)
	if errors.Is(err, os.ErrNotExist) {
		text, err = []byte(ifMissing), nil
	}
	if err != nil {
		return nil, inputErrorf("%s: %w", p.path(name), err)
	}
	assignments, err := setting.ParseFile(p.path(name), text, isPathSetting)
	if err != nil {
		return nil, inputErrorf("%w", err)
	}
	s := Settings{}
	for _, a := range assignments {
		where, variable, value := a.Where, a.Name, a.Value
		switch {
		case slices.Contains(derivedSettings, variable):
			return nil, inputErrorf("%s: %s cannot be set: nodes come from the command's arguments, and secrets from %s", where, variable, p.path(SecretsFile))
		case slices.Contains(misplaced, variable):
			return nil, inputErrorf("%s: %s %s", where, variable, why)
		case variable == "ACCESS_FILE" && value == "": // turns the access rules off
		case isFileSetting(variable) && value == "":
			return nil, inputErrorf("%s: %s is empty: must be the name of a file in %s", where, variable, p.Dir)
		case isFileSetting(variable) && !path.IsAbs(value):
			value = Etc + "/" + value
		}
		s[variable] = value
	}
	return s, nil
}

// ParseSettings parses an environment file leniently: it skips invalid lines.
func ParseSettings(text []byte) Settings {
	s := Settings{}
	for line := range strings.Lines(string(text)) {
		if name, value, ok := setting.ParseAssignment(line); ok {
			s[name] = value
		}
	}
	return s
}

func (s Settings) names() []string { return slices.Sorted(maps.Keys(s)) }

const (
	secretNotice = "# Its secret opens every key: do not give it to teams.\n"
	clientHeader = "# Settings of the client commands, and an EnvironmentFile for the libraries.\n" +
		"# Install this folder as " + ClientEtc + ".\n" + secretNotice
)

// earlierClientHeaders are those of the releases up to 0.11.0, and up to 0.19.0. Both named the client's files in Etc.
var earlierClientHeaders = []string{
	"# Settings of the client commands, if this folder is installed as " + Etc + ".\n" + secretNotice,
	"# Settings of the client commands. Install this folder as " + ClientEtc + ":\n# they then look there for the files that are named below.\n" + secretNotice,
}

// render returns a folder's environment file, which a shell and systemd read alike.
func (p *preparation) render(f *Folder) []byte {
	if f == p.Client {
		return []byte(clientHeader + f.Settings.Lines())
	}
	return []byte(`# Written by "ticketing cluster prepare". Put changes into ` + CommonFile + " or " + f.Name + ".env, and run it again.\n" + f.Settings.Lines())
}

// earlierClientHashes returns the hashes of the client's environment file as earlier releases wrote it, with the
// present addresses. The oldest comes first.
func (p *preparation) earlierClientHashes() (hashes []string) {
	lines := clientSettings(p.Client.Settings["TICKETING_ADDR"], Etc).Lines()
	for _, header := range earlierClientHeaders {
		hashes = append(hashes, hashOf([]byte(header+lines)))
	}
	return hashes
}

// Lines returns the assignments of an environment file.
func (s Settings) Lines() (text string) {
	for _, name := range s.names() {
		text += name + "=" + Quote(s[name]) + "\n"
	}
	return text
}

var plainWord = regexp.MustCompile(`^[\w@%+=:,./-]*$`)

// Quote quotes text for a shell, if necessary.
func Quote(text string) string {
	if plainWord.MatchString(text) {
		return text
	}
	return "'" + strings.ReplaceAll(text, "'", `'\''`) + "'"
}
