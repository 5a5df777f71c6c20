package release

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"sigs.k8s.io/yaml"
)

// pods runs the containers of the manifests on one machine. Each pod is a service with an address
// of its own, with the settings, the volumes and the user that Kubernetes would give it.
type pods struct {
	isNewCluster bool // the next start needs "cluster init"
	*machine
	settings map[string]string // the ConfigMap's data; nil without one
}

// keepSecrets stands for kubectl in the guide's commands. It keeps each secret as a directory.
const keepSecrets = `kubectl() {
	[ "$1 $2" = "create secret" ] || return 0
	to=/tmp/secret/$4 && mkdir -p $to && shift 4
	for flag; do find "${flag#--from-file=}" -type f -exec install -m 440 -g 65532 {} $to \; ; done
}
`

// installSteps returns the commands of the guide's section on installing, without the first: pushing the image.
func installSteps(t *testing.T) string {
	t.Helper()
	blocks := codeBlocks(t, source(t, "", "docs/operating/kubernetes.md"), "## Install", "sh")
	return strings.Replace(strings.Join(blocks[1:], "\n"), "namespace=default", "namespace=locks", 1)
}

func newPods(t *testing.T) *pods {
	t.Helper()
	p := &pods{machine: boot(t)}
	p.put(program(t), "/usr/bin/ticketing")
	p.run("chmod", "755", "/usr/bin/ticketing")
	p.run("sh", "-ec", "cd /tmp; "+keepSecrets+installSteps(t))
	p.run("sh", "-ec", `groupadd --gid=65532 pod; useradd --uid=65532 --gid=pod pod # systemd wants them to have names
		echo 127.0.1.1 ticketing ticketing-http >>/etc/hosts
		for i in 0 1 2; do echo 127.0.1.$((i+1)) ticketing-$i.ticketing-nodes ticketing-$i.ticketing-nodes.locks.svc >>/etc/hosts; done`)
	return p
}

// volumes is where the pods' volumes are. A server refuses a new one in /tmp, which is in memory.
const volumes = "/var/lib/volumes/"

// command returns the command that starts the container of a pod.
func (p *pods) command(o *object, i int, flag string) []string {
	p.t.Helper()
	pod, spec := fmt.Sprint("ticketing-", i), o.Spec.Template.Spec
	args := []string{"systemd-run", "--quiet", "--collect", flag,
		fmt.Sprint("--uid=", spec.SecurityContext.RunAsUser), fmt.Sprint("--gid=", spec.SecurityContext.RunAsGroup)}
	for _, mount := range o.container().VolumeMounts {
		from, optional := volumes+mount.Name+"-"+pod, "" // the default is a volume from the claim template
		for _, v := range spec.Volumes {
			if v.Name == mount.Name && v.Secret.SecretName == "" {
				from = volumes + v.PersistentVolumeClaim.ClaimName
			} else if v.Name == mount.Name {
				from, optional = "/tmp/secret/"+v.Secret.SecretName, map[bool]string{true: "-"}[v.Secret.Optional]
			}
		}
		if !strings.HasPrefix(from, "/tmp/secret/") {
			p.run("install", "-d", "-m", "770", "-g", "pod", from)
		}
		args = append(args, "--property=BindPaths="+optional+from+":"+mount.MountPath)
	}
	for key, value := range o.environment(p.t, pod, p.settings) {
		args = append(args, "--setenv="+key+"="+strings.Replace(value, "0.0.0.0:", fmt.Sprintf("127.0.1.%d:", i+1), 1))
	}
	return append(args, "/usr/bin/ticketing")
}

// start starts or replaces pods together, and waits until their probes succeed.
func (p *pods) start(set *object, ordinals ...int) {
	p.t.Helper()
	for _, i := range ordinals {
		p.try("systemctl", "stop", fmt.Sprint("ticketing-", i))
		p.run(append(p.command(set, i, fmt.Sprint("--unit=ticketing-", i)), "serve")...)
	}
	probe := func(path string) {
		for _, i := range ordinals {
			p.run("curl", "--silent", "--show-error", "--fail", "--retry", "90", "--retry-delay", "1", "--retry-all-errors", fmt.Sprintf("http://127.0.1.%d:5280%s", i+1, path))
		}
	}
	probe(set.container().LivenessProbe.HTTPGet.Path)
	if p.isNewCluster {
		p.run("ticketing", "cluster", "init", "--admin-addr=127.0.1.1:5280")
		p.isNewCluster = false
	}
	probe(set.container().ReadinessProbe.HTTPGet.Path)
}

func (p *pods) job(file string) {
	p.t.Helper()
	job := readObject(p.t, "", file)
	p.run(append(p.command(job, 0, "--service-type=oneshot"), job.container().Args...)...)
}

// cronJob runs the pod of the manual's CronJob, whose job must succeed and leave its key locked.
func (p *pods) cronJob() {
	p.t.Helper()
	var cronJob struct{ Spec struct{ JobTemplate object } }
	if err := yaml.Unmarshal([]byte(recipeBlocks(p.t, "Kubernetes", "yaml")[0]), &cronJob); err != nil {
		p.t.Fatal(err)
	}
	job := &cronJob.Spec.JobTemplate
	p.run("sh", "-ec", "cd /tmp; "+keepSecrets+recipeBlocks(p.t, "Kubernetes", "sh")[0])
	p.run("sh", "-ec", `printf '#!/bin/sh\ntouch /tmp/reported\n' >/report; chmod 755 /report`)
	p.run(slices.Concat(p.command(job, 0, "--service-type=oneshot"), job.container().Command[1:], job.container().Args)...)
	p.run("test", "-e", "/tmp/reported")
	if out := p.client(nodes, "inspect", "nightly-report"); !strings.Contains(out, "is kept") {
		p.t.Errorf("the CronJob's key is not kept: %s", out)
	}
}

const nodes = "ticketing-0.ticketing-nodes:5225,ticketing-1.ticketing-nodes:5225,ticketing-2.ticketing-nodes:5225"

// client runs a client command, with TLS if the servers have it.
func (p *pods) client(addresses string, args ...string) string {
	p.t.Helper()
	env := []string{"env", "AUTH_SECRET_FILE=/tmp/secrets", "TICKETING_ADDR=" + addresses}
	if p.settings != nil {
		env = append(env, "TICKETING_TLS_CA=/tmp/server-certs/clients-ca.crt")
	}
	return p.run(append(append(env, "ticketing"), args...)...)
}

func (p *pods) lockOverHTTP(key string) {
	p.t.Helper()
	p.run("sh", "-ec", `curl -fsS --cacert /tmp/server-certs/clients-ca.crt -H "Authorization: Bearer $(cat /tmp/secrets)" \
		https://ticketing-http:5270/v1/acquire --json '{"key": "`+key+`", "wait_seconds": 60}' | grep token`)
}

// A new installation serves TLS and HTTP. Its locks go with it from one server into a cluster, and
// through a recovery, by the Jobs.
func TestKubernetesManifestsRun(t *testing.T) {
	p := newPods(t)
	p.settings = readObject(t, "", "settings.yaml").Data
	single, cluster := readObject(t, "", "single.yaml"), readObject(t, "", "cluster.yaml")
	if single.Spec.Replicas != 1 || cluster.Spec.Replicas != 3 {
		t.Fatalf("%d and %d replicas", single.Spec.Replicas, cluster.Spec.Replicas)
	}
	p.start(single, 0)
	p.client("ticketing:5225", "lock", "nightly", "--keep=1h", "--name=keeper", "--", "true")
	p.lockOverHTTP("single")
	stillHeld := func() {
		t.Helper()
		p.client(nodes, "lock", "other", "--", "true") // waits for the leader
		if out := p.client(nodes, "inspect", "nightly"); !strings.Contains(out, "keeper") {
			t.Errorf("the lock is lost: %s", out)
		}
	}

	p.run("systemctl", "stop", "ticketing-0")
	p.job("import.yaml")
	p.start(cluster, 0, 1, 2)
	stillHeld()
	p.lockOverHTTP("imported")
	p.cronJob()
	if status := p.run("curl", "--silent", "http://127.0.1.1:5280/cluster"); !strings.Contains(status, ".ticketing-nodes.locks.svc:5225") {
		t.Errorf("clients in other namespaces cannot resolve the leader: %s", status)
	}

	p.run("systemctl", "stop", "ticketing-0", "ticketing-1", "ticketing-2")
	p.job("recover.yaml")
	p.run("rm", "-r", volumes+"data-ticketing-1", volumes+"data-ticketing-2")
	p.start(cluster, 0, 1, 2)
	p.run("ticketing", "resume", "--admin-addr=127.0.1.1:5280")
	stillHeld()
}

// An installation of the last release without settings and server certificates keeps its
// clients and its locks with today's manifests, and can then turn on TLS pod by pod.
func TestKubernetesManifestsUpdate(t *testing.T) {
	for file, addresses := range map[string]string{"single.yaml": "ticketing:5225", "cluster.yaml": nodes} {
		t.Run(file, func(t *testing.T) {
			p := newPods(t)
			p.run("mv", "/tmp/secret/ticketing-server-certs", "/tmp")
			set := readObject(t, "", file)
			all := []int{2, 1, 0}[3-set.Spec.Replicas:]
			p.isNewCluster = len(all) > 1
			p.start(readObject(t, released, file), all...)
			p.client(addresses, "lock", "nightly", "--keep=1h", "--name=keeper", "--", "true")
			rollOut := func() {
				t.Helper()
				for _, i := range all {
					p.start(set, i)
				}
				if out := p.client(addresses, "inspect", "nightly"); !strings.Contains(out, "keeper") {
					t.Errorf("the lock is lost: %s", out)
				}
			}
			rollOut()
			p.run("mv", "/tmp/ticketing-server-certs", "/tmp/secret")
			p.settings = readObject(t, "", "settings.yaml").Data
			rollOut()
			p.lockOverHTTP("hello")
		})
	}
}
