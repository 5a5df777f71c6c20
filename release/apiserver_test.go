package release

import (
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

// apiServer is a Kubernetes API server on loopback, with the controllers of StatefulSets and
// disruption budgets. It has no kubelet: a pod is ready when the test says so.
type apiServer struct {
	t   *testing.T
	dir string // a copy of the manifests, where commands run
	env []string
}

func startAPIServer(t *testing.T) *apiServer {
	t.Helper()
	needTools(t, "etcd", "kube-apiserver", "kube-controller-manager", "kubectl", "openssl")
	dir, etcd, address := t.TempDir(), "http://"+freeAddress(t), freeAddress(t)
	_, port, _ := net.SplitHostPort(address)
	a := &apiServer{t: t, dir: dir, env: []string{"HOME=" + dir, "KUBECONFIG=" + dir + "/kubeconfig", "ADDRESS=" + address,
		"PATH=" + filepath.Dir(program(t)) + ":" + os.Getenv("PATH")}}
	output(t, exec.Command("cp", "-r", manifests+"/.", dir))
	a.run(`openssl genrsa -out accounts.key 2048
		token=$(openssl rand -hex 16)
		echo $token,test,test,system:masters >tokens
		kubectl config set-cluster test --server=https://$ADDRESS --certificate-authority=$HOME/api/apiserver.crt
		kubectl config set-credentials test --token=$token
		kubectl config set-context test --cluster=test --user=test --namespace=locks
		kubectl config use-context test`)
	start := func(args ...string) {
		cmd := exec.Command(args[0], args[1:]...)
		cmd.Dir, cmd.Env = dir, a.env
		background(t, cmd)
	}
	start("etcd", "--data-dir=etcd", "--listen-client-urls="+etcd, "--advertise-client-urls="+etcd, "--listen-peer-urls=http://127.0.0.1:0")
	start("kube-apiserver", "--etcd-servers="+etcd, "--cert-dir=api", "--bind-address=127.0.0.1", "--advertise-address=127.0.0.1", "--secure-port="+port,
		"--endpoint-reconciler-type=none", "--service-cluster-ip-range=10.0.0.0/24", "--token-auth-file=tokens", "--anonymous-auth=false",
		"--service-account-issuer=test", "--service-account-key-file=accounts.key", "--service-account-signing-key-file=accounts.key")
	eventually(t, "the API server is ready", func() bool { return a.command("kubectl get --raw /readyz").Run() == nil })
	start("kube-controller-manager", "--kubeconfig=kubeconfig", "--secure-port=0", "--leader-elect=false",
		"--controllers=statefulset,serviceaccount,disruption,job")
	a.run("kubectl create namespace locks && kubectl label namespace locks pod-security.kubernetes.io/enforce=restricted")
	a.await("kubectl get serviceaccount default -o name", "serviceaccount/default")
	return a
}

func (a *apiServer) command(script string) *exec.Cmd {
	cmd := exec.Command("sh", "-ec", script)
	cmd.Dir, cmd.Env = a.dir, a.env
	return cmd
}

func (a *apiServer) run(script string) string {
	a.t.Helper()
	return output(a.t, a.command(script))
}

func (a *apiServer) await(script, want string) {
	a.t.Helper()
	eventually(a.t, script+" prints "+want, func() bool {
		out, _ := a.command(script).Output()
		return strings.TrimSpace(string(out)) == want
	})
}

// setReady does the kubelet's part. Kubernetes ignores the disruption budget for a pod that is not running.
func (a *apiServer) setReady(i int, ready string) {
	a.t.Helper()
	a.run(fmt.Sprintf(`kubectl patch pod ticketing-%d --subresource=status -p '{"status": {"phase": "Running", "conditions": [{"type": "Ready", "status": %q}]}}'`, i, ready))
}

// images prints the tag that each pod runs.
const images = `kubectl get pods -l app=ticketing -o 'jsonpath={.items[*].spec.containers[0].image}' | sed 's/[^ ]*://g'`

func TestKubernetesAPIServer(t *testing.T) {
	a := startAPIServer(t)
	for _, file := range []string{"single.yaml", "cluster.yaml"} {
		if err := os.WriteFile(filepath.Join(a.dir, "old-"+file), []byte(source(t, released, "deploy/kubernetes/"+file)), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	a.run(installSteps(t))
	a.run(`for tag in new newer; do sed s/:latest/:$tag/ cluster.yaml >$tag.yaml; done`)

	// One server is updated, and the Jobs get their pods under the strictest pod security standard.
	a.run("kubectl apply -f old-single.yaml && kubectl apply --validate=strict -f single.yaml -f import.yaml -f recover.yaml")
	a.await("kubectl get pods -o name | wc -l", "3")
	a.run("kubectl delete -f single.yaml -f import.yaml -f recover.yaml && kubectl delete pods --all") // no garbage collector runs

	// So does the manual's CronJob. No controller runs its schedule.
	a.run(recipeBlocks(t, "Kubernetes", "sh")[0] + "kubectl apply --validate=strict -f - <<'END'\n" + recipeBlocks(t, "Kubernetes", "yaml")[0] + "END")
	a.run("kubectl create job report --from=cronjob/nightly-report")
	a.await("kubectl get pods -l job-name=report -o name | wc -l", "1")
	a.run("kubectl delete job report && kubectl delete pods --all")

	// An operator had added a strategy. kubectl apply resets a field that has left the manifest.
	a.run("sed 's/^  replicas: 3.*/&\\n  updateStrategy: {type: RollingUpdate}/' old-cluster.yaml | kubectl apply -f -")
	a.await(images, "latest latest latest")
	a.setReady(0, "False")
	a.setReady(1, "True")
	a.setReady(2, "True")

	// The unready pod goes first. While it stays unready, the other two stay.
	for _, tag := range []string{"new", "newer"} {
		a.await("kubectl get pdb ticketing -o 'jsonpath={.status.currentHealthy}'", "2")
		out, err := a.command("TIMEOUT=3 ./rollout.sh " + tag + ".yaml").CombinedOutput()
		if err == nil {
			t.Fatalf("rollout.sh %s.yaml succeeded with an unready pod, want it to fail:\n%s", tag, out)
		}
		if want := "2 of 3 pods are ready"; !strings.Contains(string(out), want) {
			t.Fatalf("rollout.sh %s.yaml failed (%v), but its output lacks %q:\n%s", tag, err, want, out)
		}
		a.await(images, tag+" latest latest")
		a.setReady(0, "False")
	}

	// Then each waits for the one before it: with a new manifest, and in a restart.
	a.setReady(0, "True")
	for _, c := range []struct {
		args  string
		order []int
	}{{"newer.yaml", []int{2, 1}}, {"", []int{2, 1, 0}}} {
		rollout := a.command("exec ./rollout.sh " + c.args)
		background(t, rollout)
		for _, i := range c.order {
			a.await(`kubectl get pods -o 'jsonpath={.items[?(@.status.phase=="Pending")].metadata.name}'`, fmt.Sprint("ticketing-", i))
			a.setReady(i, "True")
		}
		if err := rollout.Wait(); err != nil {
			t.Fatal(err)
		}
		a.await(images, "newer newer newer")
		a.run("kubectl rollout status --timeout=3m statefulset/ticketing") // rolling updates are on again
	}
}
