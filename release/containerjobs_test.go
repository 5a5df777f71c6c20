package release

import (
	"regexp"
	"strings"
	"testing"
)

// recipeBlocks returns the code blocks in a section of the page on jobs in containers.
func recipeBlocks(t *testing.T, heading, language string) []string {
	t.Helper()
	return codeBlocks(t, source(t, "", "docs/guide/containers.md"), "## "+heading, language)
}

// jobCluster starts the three nodes of `cluster prepare`, with their secret and TLS, on one machine.
const jobCluster = `
ticketing cluster prepare --dir=prod n1=10.0.0.1 n2=10.0.0.2 n3=10.0.0.3
for n in 1 2 3; do
	ip address add 10.0.0.$n/32 dev lo
	systemd-run --unit=n$n -p BindPaths=/tmp/prod/n$n:/etc/ticketing -p EnvironmentFile=/tmp/prod/n$n/ticketing.env \
		env LISTEN_ADDR=10.0.0.$n:5225 CLUSTER_LISTEN=10.0.0.$n:5290 HTTP_ADDR= ADMIN_ADDR=127.0.0.1:528$n CLUSTER_DATA_DIR=/var/lib/n$n ticketing serve
done
ticketing cluster init --admin-addr=127.0.0.1:5281
ticketing lock ready --wait=3m --addr=10.0.0.1:5225,10.0.0.2:5225,10.0.0.3:5225 --secret-file=prod/secrets --tls-ca=prod/clients-ca.crt -- true
id app || useradd -U app
`

// baseImage makes an application's image of BusyBox. Its user is not root, and is unknown to the host.
const baseImage = `
mkdir -p base/bin base/app build
mkdir -m 1777 base/tmp
cp "$(command -v busybox)" base/bin/
chroot base /bin/busybox --install -s /bin
install job.sh base/app/report
install job.sh base/app/migrate
printf '#!/bin/sh\necho started\nexec sleep 3600\n' >base/app/start
chmod 755 base/app/start
tar -C base -c . | podman import --change USER=4242:4242 --change WORKDIR=/app --change ENV=PATH=/usr/local/bin:/bin - base
`

// stableBridge keeps Podman's bridge up, with a fixed MAC address. Otherwise the bridge borrows the address of one
// container's port, and when that container exits, the others are cut off until their ARP entries expire.
const stableBridge = `
docker run -d base sleep 3600
ip link set podman0 address 02:00:00:00:00:01
`

// remoteClient makes the command docker a client of a daemon, as Docker's is.
const remoteClient = `
systemd-run --unit=engine -p Delegate=yes podman system service --time=0 unix:///run/engine.sock
sed -i '1a export CONTAINER_HOST=unix:///run/engine.sock' /usr/bin/docker
`

// jobHost is a client host of a cluster, which runs jobs in containers.
type jobHost struct{ *machine }

func bootJobHost(t *testing.T) jobHost {
	t.Helper()
	needTools(t, "busybox", "catatonit", "nft", "pgrep", "setpriv")
	h := jobHost{bootPodman(t)}
	h.put(program(t), "/usr/bin/ticketing")
	h.put("testdata/job.sh", "/tmp/job.sh")
	h.put("testdata/stop-job.sh", "/tmp/stop-job.sh")
	h.run("chmod", "755", "/usr/bin/ticketing", "/tmp/stop-job.sh")
	hostSettings := codeBlocks(t, source(t, "", "docs/operating/cluster.md"), "## Three hosts with TLS", "sh")[1]
	h.shell(jobCluster + hostSettings + baseImage + stableBridge)
	return h
}

func (h jobHost) shell(script string) string {
	h.t.Helper()
	return h.run("sh", "-ec", "umask 022; cd /tmp\n"+script)
}

func (h jobHost) await(script string) {
	h.t.Helper()
	eventually(h.t, script+" succeeds", func() bool {
		_, err := h.try("sh", "-ec", script)
		return err == nil
	})
}

// buildApp builds the image app from the base image and the given lines of a Dockerfile.
func (h jobHost) buildApp(lines string) {
	h.t.Helper()
	h.run("sh", "-ec", `cd /tmp/build; printf 'FROM base\n%s' "$0" >Dockerfile; podman build --pull-never -t app .`, lines)
}

// stopJob requires the same outcome after each of the stops. stop-job.sh explains both.
func (h jobHost) stopJob(command, outcome string, stops ...string) {
	h.t.Helper()
	for _, stop := range stops {
		h.run("/tmp/stop-job.sh", "report", command, stop, outcome)
	}
}

// The printed recipes keep a job exclusive however it is stopped, and `lock` around the client does not.
// The stages build on each other.
func TestPodmanJobs(t *testing.T) {
	h := bootJobHost(t)
	copyBinary := recipeBlocks(t, "Add `ticketing` to an image", "dockerfile")[0]
	image := regexp.MustCompile(`--from=(\S+)`).FindStringSubmatch(copyBinary)[1]
	if strings.Contains(image, "/") { // make module has written the published name
		h.run("podman", "tag", "ticketing", image)
	}
	h.buildApp(copyBinary)
	run := recipeBlocks(t, "Run a job in a new container", "sh")[0]
	h.stopJob(run, "cleans-up", "Ctrl-C") // Podman without a daemon

	h.shell(remoteClient)
	h.await("docker version | grep Server")
	h.checkRun(run)
	h.checkEntrypoint(copyBinary)
	h.stopJob(strings.Replace(run, " app ", " --entrypoint= app ", 1), "cleans-up", "SIGTERM")
	h.checkExec()
}

func (h jobHost) checkRun(recipe string) {
	h.stopJob(recipe, "cleans-up", "Ctrl-C", "SIGTERM", "timeout")
	h.stopJob(recipe, "works-on", "SIGKILL")
	h.stopJob(recipe, "killed", "lost-lease")
	h.stopJob("ticketing lock report -- docker run --rm app ./report", "overlap", "timeout", "lost-lease")
	h.stopJob("ticketing lock report -- docker run --rm --init app ./report", "overlap", "timeout")

	mountBinary := strings.TrimSpace(recipeBlocks(h.t, "Add `ticketing` to an image", "sh")[0])
	h.stopJob(strings.Replace(recipe, " app ", " "+mountBinary+" base ", 1), "cleans-up", "SIGTERM")

	// The time limit kills a job that hangs, and the key is released.
	h.shell("status=0\n" + strings.Replace(recipe, "=1h -- ./report", "=2s --grace=1s -- ./report || status=$?", 1) + "[ $status = 124 ]")
	h.shell("ticketing lock report -- true")

	h.shell(regexp.MustCompile(`ticketing lock .*`).ReplaceAllString(recipe, "ticketing ping"))
	withoutGroup := regexp.MustCompile(`--group-add ".*"`).ReplaceAllString(recipe, "")
	out, _ := h.try("sh", "-c", strings.Replace(withoutGroup, "./report", "true", 1))
	if !strings.Contains(out, "permission denied") {
		h.t.Errorf("the job's user reads the settings without their group: %s", out)
	}
}

// checkEntrypoint leaves the service running in the container web.
func (h jobHost) checkEntrypoint(copyBinary string) {
	const (
		heading = "Migrate before a service starts"
		jobDir  = "/proc/$(pgrep --oldest --exact observed-job)/cwd"
		waiters = "ticketing inspect migration | grep -E '^waiters +'"
	)
	blocks := recipeBlocks(h.t, heading, "sh")
	h.run("sh", "-ec", `cd /tmp/build; printf %s "$0" >entrypoint; chmod 755 entrypoint`, blocks[0])
	h.buildApp(copyBinary + recipeBlocks(h.t, heading, "dockerfile")[0])
	start := func(name string) { h.shell(strings.Replace(blocks[1], "--name web", "--name "+name, 1)) }

	start("holder")
	h.await("test -d " + jobDir)
	start("waiter")
	h.await(waiters + "1")
	h.shell("docker stop waiter")
	h.await(waiters + "0")
	h.wantNoService("waiter", "143")

	// A holder that is stopped keeps the key while its migration cleans up.
	start("failing")
	h.await(waiters + "1")
	h.shell("docker kill --signal=QUIT holder") // the stop signal of PHP-FPM's images
	h.await("test -e " + jobDir + "/signalled")
	h.shell("sleep 2; " + waiters + "1; touch " + jobDir + "/finish")
	h.wantNoService("holder", "143")

	h.await("kill -KILL $(pgrep --oldest --exact observed-job)")
	h.wantNoService("failing", "137")
	h.shell("ticketing lock migration -- true || { docker logs failing; false; }")

	start("web")
	h.await("touch " + jobDir + "/finish")
	h.await("docker logs web | grep started")
}

// wantNoService requires that a container exits with the code, and has not started its service.
func (h jobHost) wantNoService(container, code string) {
	h.t.Helper()
	got := h.run("timeout", "3m", "docker", "wait", container)
	log := h.run("docker", "logs", container)
	if got != code || strings.Contains(log, "started") {
		h.t.Fatalf("%s exits with %s, want %s and no service:\n%s", container, got, code, log)
	}
}

func (h jobHost) checkExec() {
	recipe := recipeBlocks(h.t, "Run a job in a running container", "sh")[0]
	h.stopJob(recipe, "works-on", "Ctrl-C", "SIGTERM", "SIGKILL", "timeout")
	h.stopJob(recipe, "killed", "lost-lease")
	h.stopJob("ticketing lock report -- docker exec web ./report", "overlap", "Ctrl-C", "SIGTERM", "timeout", "lost-lease")
}
