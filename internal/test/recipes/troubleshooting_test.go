package recipes

import (
	"maps"
	"os/exec"
	"regexp"
	"strconv"
	"strings"
	"testing"

	"ticketing.example/internal/test/manual"
	"ticketing.example/internal/test/need"
	"ticketing.example/internal/test/servertest"
)

// mistake provokes a message. In both fields, $DIR is a directory with the files of mistakeFiles.
type mistake struct {
	settings string // settings for the server that the script uses
	script   string // $SERVER is the server's pid
}

const mistakeFiles = `cd "$DIR"
ticketing certs --server=n1="$HOST"; ticketing certs --dir=other --server=n1="$HOST"
echo a-secret-of-some-length >secret
printf '[users.billing]\nsecret_file = "secret"\nprefixes = ["billing/"]\n' >access.toml`

const (
	tryLock   = "ticketing lock k --wait=1s -- true"
	held      = "ticketing acquire k --lease=250s; "
	withTLS   = "TLS_CERT_FILE=$DIR/certs/n1-server.crt TLS_KEY_FILE=$DIR/certs/n1-server.key"
	stopped   = "kill -9 $SERVER; "
	longJob   = "ticketing lock k --lease=2s -- sleep 30"
	withPeers = "CLUSTER_NODE_ID=n1 CLUSTER_DATA_DIR=$DIR/data CLUSTER_PEERS=n1=$PEER,n2=127.0.0.2:5290,n3=127.0.0.3:5290"

	// greetsOnly starts a server that greets one client and answers nothing. It opens a group, which has its address in $addr.
	greetsOnly = `python3 -c 'import socket; s = socket.create_server(("127.0.0.1", 0)); print("%s:%d" % s.getsockname(), flush=True); ` +
		`s.settimeout(30); c = s.accept()[0]; c.send(b"none no_nonce\n"); c.makefile("rb").read()' | { read addr; `

	// dropped is an address whose packets the firewall of the test's network drops.
	dropped  = "127.0.0.9:5225"
	firewall = "add table inet test; add chain inet test in { type filter hook input priority 0; }; add rule inet test in ip daddr 127.0.0.9 drop"
)

// mistakes has a row for each message that the page quotes, and for those of selfExplanatory.
var mistakes = map[string]mistake{
	"could not connect to any server":             {"", stopped + tryLock},
	"no server could be reached in time":          {"", stopped + python(`with client.hold("k", wait=1): pass`)},
	"cannot read the host settings":               {"", "unset TICKETING_ADDR; " + servertest.HostDirVariable + "=$DIR " + tryLock},
	"connection refused":                          {"", stopped + tryLock},
	"the connection was not established in time":  {"", "TICKETING_ADDR=" + dropped + " " + tryLock},
	"the server speaks HTTP":                      {"", "TICKETING_ADDR=$ADMIN_ADDR " + tryLock},
	"the server requires a secret":                {"AUTH_SECRET=right", tryLock},
	"the secret is wrong":                         {"AUTH_SECRET=right", "AUTH_SECRET=wrong " + tryLock},
	"the server has none":                         {"", "AUTH_SECRET=needless " + tryLock},
	"the server requires TLS":                     {withTLS, tryLock},
	"the server sends no greeting":                {withTLS + " AUTH_SECRET=right", "AUTH_SECRET=right " + tryLock},
	"the server does not speak TLS":               {"", "TICKETING_TLS_CA=$DIR/certs/clients-ca.crt " + tryLock},
	"the server's certificate is not accepted":    {withTLS, "TICKETING_TLS_CA=$DIR/other/clients-ca.crt " + tryLock},
	"the server may have reached MAX_CONNECTIONS": {"MAX_CONNECTIONS=1", "ticketing lock outer -- " + tryLock},

	"needs a path, but has the contents of a PEM file": {"", `TICKETING_TLS_KEY="$(cat $DIR/certs/n1-server.key)" ` + tryLock},

	"timed out waiting for the lock":   {"", held + tryLock},
	"no_leader":                        {withPeers, untilItSays("no_leader", tryLock)},
	"has sent its greeting":            {"", greetsOnly + `TICKETING_ADDR=$addr ` + tryLock + "; }"},
	"paused after a crash or recovery": {"STATE_DIR=$DIR/state", held + stopped + "rm $DIR/state/run; " + restarted + tryLock},
	"a limit of the server is reached": {"MAX_KEYS=1", "ticketing acquire other; " + tryLock},
	"access denied":                    {"ACCESS_FILE=$DIR/access.toml", "AUTH_SECRET_FILE=$DIR/secret " + tryLock},
	"MAX_HOLD is 0":                    {"MAX_HOLD=0s", python(`with client.hold("k"): pass`)},
	"locks are not reentrant":          {"MAX_HOLD=1h", python(`with client.hold("k"), client.hold("k"): pass`)},
	"contains a space":                 {"", "ticketing lock 'nightly report' -- true"},
	"indeterminate":                    {"", held + "(" + untilQueued + stopped + ") & ticketing acquire k --wait=5s"},

	"is expiring and CMD still runs":              {"MAX_HOLD=0s", longJob},
	"CMD still runs after --max-runtime":          {"", "ticketing lock k --max-runtime=1s -- sleep 30"},
	"MAX_HOLD has ended the lock":                 {"MAX_HOLD=3s", longJob},
	"an operator may have freed it":               {"MAX_HOLD=1h", "ticketing lock k --lease=3s -- sh -c 'ticketing keys free k; sleep 30'"},
	"the token did not hold the key":              {"", "ticketing release k 1"},
	"told the job to stop":                        {"", stoppedJob},
	"terminating processes that CMD left running": {"", "ticketing lock k --linger=1s -- sh -c 'tail -f /dev/null &'"},

	"not loopback":           {"", "LISTEN_ADDR=0.0.0.0:5225 ticketing serve"},
	"RLIMIT_NOFILE allows":   {"", "ulimit -n 1024; ticketing serve"},
	"address already in use": {"", "MAX_CONNECTIONS=100 ticketing serve"},
	"no cluster yet":         {withPeers, "ticketing cluster status"},

	"a crash would pause all grants": {"STATE_DIR=$DIR/state RUNTIME_DIRECTORY=$DIR/missing", "ticketing status"},

	"must name a node's admin endpoint": {"", stopped + "ticketing keys"},
	"add the name to ADMIN_HOSTS":       {"", byDomainName},
	"asking the server at":              {"", "unset ADMIN_ADDR; TICKETING_ADDR=lock1.invalid:5225 ticketing keys"},
	"requires the admin token":          {"ADMIN_TOKEN_FILE=$DIR/secret ADMIN_REQUIRE_TOKEN=true", "ticketing keys"},
}

// selfExplanatory has messages that need no entry on the page, each with its exit code or with "".
var selfExplanatory = map[string]string{
	"needs a path, but has the contents of a PEM file": "2",
	"add the name to ADMIN_HOSTS":                      "14",
	"asking the server at":                             "",
}

// needsHosts is the message that TestANewHostWithItsOwnFirewall in package hoststest provokes.
const needsHosts = "no other member reaches its peer port"

const (
	byDomainName = `echo "$HOST lock.example.org" >$DIR/hosts
unshare --mount sh -c 'mount --bind $DIR/hosts /etc/hosts && ticketing keys --admin-addr=lock.example.org:${ADMIN_ADDR##*:}'`
	stoppedJob = `ticketing lock k --keep=10m -- sh -c 'trap "exit 0" TERM; touch $DIR/runs; for i in $(seq 300); do sleep 0.1; done' &
until [ -e $DIR/runs ]; do sleep 0.1; done; kill $!; wait $!`
	untilQueued = "until ticketing inspect k | grep -q 'waiters *1'; do sleep 0.1; done; "
	restarted   = `while kill -0 $SERVER; do sleep 0.1; done
STATE_DIR=$DIR/state LISTEN_ADDR=$TICKETING_ADDR MAX_CONNECTIONS=100 ticketing serve & trap "kill $!" EXIT; `
)

// untilItSays repeats a command whose message depends on the moment at which its wait runs out.
func untilItSays(message, command string) string {
	return `for try in $(seq 20); do out=$(` + command + ` 2>&1); code=$?; case $out in *"` + message + `"*) break; esac; done
echo "$out"; exit $code`
}

// quotedMessages returns the messages of the page, each with the exit code that its heading gives, or with "".
// They stand between backticks in a heading, in a text block, or between quotes in a table's first column.
func quotedMessages(page string) map[string]string {
	messages := map[string]string{}
	for _, heading := range regexp.MustCompile(`(?m)^### (.*?)(?: \(exit (\d+)\))?$`).FindAllStringSubmatch(page, -1) {
		for _, quoted := range regexp.MustCompile("`(.*?)`").FindAllStringSubmatch(heading[1], -1) {
			messages[quoted[1]] = heading[2]
		}
	}
	for _, cell := range regexp.MustCompile(`(?m)^\| "(.*?)"`).FindAllStringSubmatch(page, -1) {
		messages[cell[1]] = ""
	}
	for line := range strings.Lines(strings.Join(blocks(page, "text"), "")) {
		messages[strings.TrimSpace(line)] = ""
	}
	return messages
}

// Each mistake makes the program print the message that the page quotes, and exit with the code that it gives.
func TestTroubleshooting(t *testing.T) {
	t.Parallel()
	messages := quotedMessages(manual.Page(t, "operating/troubleshooting.md"))
	if _, ok := messages[needsHosts]; !ok {
		t.Errorf("the page does not quote %q", needsHosts)
	}
	delete(messages, needsHosts)
	maps.Copy(messages, selfExplanatory)
	need.Tool(t, "python3")
	need.Tool(t, "nft")
	need.Tool(t, "unshare")
	if !servertest.Isolate(t) {
		return
	}
	if out, err := exec.Command("nft", firewall).CombinedOutput(); err != nil {
		need.Missing(t, "no firewall here: %v: %s", err, out)
	}
	for message := range mistakes {
		if _, ok := messages[message]; !ok {
			t.Errorf("the page does not quote %q", message)
		}
	}
	for message, code := range messages {
		t.Run(message, func(t *testing.T) {
			t.Parallel()
			m, ok := mistakes[message]
			if !ok {
				t.Fatal("no mistake provokes this message")
			}
			servertest.Conclusive(t, func() bool { // a short wait can run out before the server has answered
				printed, exit := m.run(t)
				asQuoted := strings.Contains(printed, message) && (code == "" || code == strconv.Itoa(exit))
				if !asQuoted {
					t.Logf("exit code is %d, want %q; output: %s", exit, code, printed)
				}
				return asQuoted
			})
		})
	}
}

// run runs the script against a new server.
func (m mistake) run(t *testing.T) (printed string, exit int) {
	dir := servertest.DataDir(t)
	variables := strings.NewReplacer("$DIR", dir, "$HOST", servertest.Host, "$PEER", servertest.FreeAddr())
	servertest.StartJob(t, shell(nil, variables.Replace(mistakeFiles))).Exits(0)
	s := servertest.Start(t, strings.Fields(variables.Replace("MAX_CONNECTIONS=100 "+m.settings))...)
	cmd := shell(s, variables.Replace(m.script))
	cmd.Env = append(cmd.Env, "SERVER="+strconv.Itoa(s.Cmd.Process.Pid))
	job := servertest.StartJob(t, cmd)
	job.AwaitExit()
	return job.Out.String() + job.Err.String(), cmd.ProcessState.ExitCode()
}
