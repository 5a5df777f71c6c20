package release

import (
	"fmt"
	"regexp"
	"strings"
	"testing"
)

// podmanSetup makes Podman work in a machine, which has no cgroup controllers and cannot raise its
// limits, and lets it answer to the name docker.
const podmanSetup = `
mount --bind /proc/sys/net /proc/sys/net && mount -o remount,bind,rw /proc/sys/net # of the machine's own network
mkdir -p /etc/containers /tmp/storage/volumes /tmp/compose /var/lib/volumes
mount --bind /var/lib/volumes /tmp/storage/volumes # a server refuses a volume in memory
cat >/etc/containers/containers.conf <<END
[containers]
pids_limit = 0
[engine]
runtime = "runc"
cgroup_manager = "cgroupfs"
events_logger = "none"
pull_policy = "never"
[network]
network_backend = "netavark"
END
printf '[storage]\ndriver = "vfs"\ngraphroot = "/tmp/storage"\nrunroot = "/run/storage"\n' >/etc/containers/storage.conf
cat >/usr/bin/docker.new <<'END'
#!/bin/sh
case "$1 $2" in
"compose exec") shift 2; exec podman-compose exec -T "$@" ;;
compose*) shift; exec podman-compose --podman-path=/usr/bin/docker "$@" ;;
run* | create*) verb=$1; shift; exec podman "$verb" --cgroups=no-conmon --ulimit nproc=4096 --ulimit nofile=16384 "$@" ;;
esac
exec podman "$@"
END
chmod 755 /usr/bin/docker.new && mv /usr/bin/docker.new /usr/bin/docker
`

// composeSteps returns the commands in the header of compose.yaml that follow those that get the image.
func composeSteps(t *testing.T, commit string) string {
	t.Helper()
	getsImage := regexp.MustCompile(`make -C|^docker (load|pull|tag) `)
	script := "cd /tmp/compose\n"
	for _, m := range regexp.MustCompile(`(?m)^#   (.*)$`).FindAllStringSubmatch(source(t, commit, "deploy/cluster/compose.yaml"), -1) {
		if !getsImage.MatchString(m[1]) {
			script += strings.ReplaceAll(m[1], "sudo ", "") + "\n"
		}
	}
	return script
}

func bootPodman(t *testing.T) *machine {
	t.Helper()
	needTools(t, "podman", "podman-compose", "runc", "iptables")
	m := boot(t)
	m.run("sh", "-ec", podmanSetup)
	m.put(built(t, "*_image.tar"), "/tmp/image.tar")
	m.run("docker", "load", "-i", "/tmp/image.tar")
	return m
}

func (m *machine) awaitHealthy(container string) {
	m.t.Helper()
	eventually(m.t, container+" is healthy", func() bool {
		out, err := m.try("podman", "healthcheck", "run", container)
		if strings.Contains(out, "no defined healthcheck") {
			m.t.Fatal(out)
		}
		return err == nil
	})
}

// The commands of the manual start one server, which has a health check, and keeps its locks through a restart and a crash.
func TestPodmanImage(t *testing.T) {
	m := bootPodman(t)
	steps := codeBlocks(t, source(t, "", "docs/operating/install.md"), "## Container", "sh")[1]
	m.run("sh", "-ec", "cd /tmp\n"+strings.ReplaceAll(steps, "sudo ", ""))
	m.awaitHealthy("ticketing")
	m.run("docker", "exec", "ticketing", "/ticketing", "lock", "nightly", "--keep=1h", "--name=keeper", "--", "/ticketing", "version")
	m.run("docker", "restart", "ticketing")
	m.awaitHealthy("ticketing")
	if out := m.run("docker", "exec", "ticketing", "/ticketing", "inspect", "nightly"); !strings.Contains(out, "keeper") {
		t.Errorf("the lock is lost: %s", out)
	}

	// A lease this short is not on the disk, so only the mount at /dev/shm keeps it, and prevents the pause.
	m.run("docker", "exec", "ticketing", "/ticketing", "acquire", "short", "--lease=250s", "--name=holder")
	m.run("docker", "kill", "ticketing")
	m.run("docker", "wait", "ticketing")
	m.run("docker", "start", "ticketing")
	m.awaitHealthy("ticketing")
	if out := m.run("docker", "exec", "ticketing", "/ticketing", "inspect", "short"); !strings.Contains(out, `held by "holder"`) {
		t.Errorf("after a crash, inspect says %q, want the key held by holder", out)
	}
	if out, err := m.try("docker", "exec", "ticketing", "/ticketing", "acquire", "other", "--wait=0s"); err != nil {
		t.Errorf("after a crash, a free key is not granted at once: %v\n%s", err, out)
	}
}

// The storage driver vfs gives a container a plain directory of the host's disk, which goes with the container.
func TestPodmanImageWithoutAVolume(t *testing.T) {
	m := bootPodman(t)
	m.run("sh", "-ec", "podman rmi -af; mkdir /var/lib/containers-vfs; sed -i s,/tmp/storage,/var/lib/containers-vfs, /etc/containers/storage.conf; docker load -i /tmp/image.tar")
	const check = "docker run --rm -e AUTH_SECRET=s3cret %s ticketing serve --check"
	if out, err := m.try("sh", "-c", fmt.Sprintf(check, "")); err == nil || !strings.Contains(out, "not on a volume") {
		t.Errorf("without a volume, the check returns %v, want a refusal that says so:\n%s", err, out)
	}
	m.run("sh", "-ec", fmt.Sprintf(check, "-v locks:/data"))
	m.run("sh", "-ec", fmt.Sprintf(check, "-e STATE_DIR=/dev/null"))
}

// The commands in the header of compose.yaml give a cluster that grants locks over TLS and HTTP.
func TestPodmanCompose(t *testing.T) {
	m := bootPodman(t)
	for _, file := range []string{"compose.yaml", "tls.yaml"} {
		m.put("../deploy/cluster/"+file, "/tmp/compose/"+file)
	}
	if out := m.run("sh", "-ec", composeSteps(t, "")); !strings.Contains(out, "\ncommit ") || !strings.Contains(out, `"token"`) {
		t.Errorf("want the output of a command under a lock, and a grant over HTTP:\n%s", out)
	}
	m.awaitHealthy("compose_n1_1")
}

// A cluster that was set up as the last release says keeps its clients and its locks with today's file.
func TestPodmanComposeUpdate(t *testing.T) {
	m := bootPodman(t)
	m.run("sh", "-c", `printf '%s\n' "$0" >/tmp/compose/compose.yaml`, source(t, released, "deploy/cluster/compose.yaml"))
	m.put("../deploy/cluster/tls.yaml", "/tmp/compose/tls.yaml")
	steps, _, _ := strings.Cut(composeSteps(t, released), "docker compose exec")
	const client = "docker compose exec n1 /ticketing "
	const nodes = " --addr=n1:5225,n2:5225,n3:5225"
	m.run("sh", "-ec", steps+client+"cluster init\n"+client+"lock nightly --keep=1h --name=keeper"+nodes+" -- /ticketing version")
	m.put("../deploy/cluster/compose.yaml", "/tmp/compose/compose.yaml")
	out := m.run("sh", "-ec", "cd /tmp/compose; docker compose down; docker compose up -d\n"+
		client+"lock other"+nodes+" -- /ticketing version\n"+client+"inspect nightly"+nodes)
	if !strings.Contains(out, "keeper") {
		t.Errorf("the lock is lost: %s", out)
	}
}
