package release

import (
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"reflect"
	"regexp"
	"strings"
	"testing"

	"github.com/santhosh-tekuri/jsonschema/v6"
	"sigs.k8s.io/yaml"
)

const manifests = "../deploy/kubernetes"

// schemas is a module that has those of the Kubernetes API, as files.
const schemas = "sigs.k8s.io/kubectl-validate@v0.0.4"

// The manifests fit the schemas of the Kubernetes API, and a mistake does not.
func TestKubernetesSchemas(t *testing.T) {
	out, err := exec.Command("go", "mod", "download", "-json", schemas).Output()
	if err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	var module struct{ Dir string }
	if err := json.Unmarshal(out, &module); err != nil {
		t.Fatal(err)
	}
	for _, version := range []string{"1.27", "1.30"} {
		dir := filepath.Join(module.Dir, "pkg/openapiclient/builtins", version)
		for _, file := range []string{"single.yaml", "cluster.yaml"} {
			text, err := os.ReadFile(filepath.Join(manifests, file))
			if err != nil {
				t.Fatal(err)
			}
			if err := fits(dir, string(text)); err != nil {
				t.Errorf("%s, Kubernetes %s: %v", file, version, err)
			}
			for right, wrong := range map[string]string{"replicas: ": "replicas: x", "readinessProbe:": "readyProbe:", "podSelector:": "pods:"} {
				if fits(dir, strings.Replace(string(text), right, wrong, 1)) == nil {
					t.Errorf("%s: %q fits the schemas", file, wrong)
				}
			}
		}
	}
}

// fits checks each document of a manifest. Unlike the schemas, it allows no field
// that they do not know: most often, that is a misspelt one.
func fits(dir, manifest string) error {
	for document := range strings.SplitSeq(manifest, "\n---\n") {
		var object map[string]any
		if err := yaml.Unmarshal([]byte(document), &object); err != nil {
			return err
		}
		group, version, ok := strings.Cut(fmt.Sprint(object["apiVersion"]), "/")
		file := filepath.Join("apis", group, version+".json")
		if !ok {
			group, version, file = "", group, filepath.Join("api", group+".json")
		}
		data, err := os.ReadFile(filepath.Join(dir, file))
		if err != nil {
			return err
		}
		var api map[string]any
		if err := json.Unmarshal(data, &api); err != nil {
			return err
		}
		name := ""
		for n, schema := range api["components"].(map[string]any)["schemas"].(map[string]any) {
			schema := schema.(map[string]any)
			if schema["properties"] != nil && schema["additionalProperties"] == nil {
				schema["additionalProperties"] = false
			}
			kinds, _ := schema["x-kubernetes-group-version-kind"].([]any)
			for _, kind := range kinds {
				if reflect.DeepEqual(kind, map[string]any{"group": group, "version": version, "kind": object["kind"]}) {
					name = n
				}
			}
		}
		compiler := jsonschema.NewCompiler()
		compiler.DefaultDraft(jsonschema.Draft7)
		if err := compiler.AddResource("api.json", api); err != nil {
			return err
		}
		schema, err := compiler.Compile("api.json#/components/schemas/" + name)
		if err != nil {
			return err
		}
		if err := schema.Validate(object); err != nil {
			return fmt.Errorf("%v: %w", object["kind"], err)
		}
	}
	return nil
}

// statefulSet is what the test needs to know of one.
type statefulSet struct {
	Kind     string
	Metadata struct{ Name string }
	Spec     struct {
		Replicas int
		Template struct {
			Spec struct {
				SecurityContext struct{ RunAsUser, RunAsGroup int }
				Containers      []struct {
					Env []struct {
						Name, Value string
						ValueFrom   struct{ FieldRef struct{ FieldPath string } }
					}
					ReadinessProbe, LivenessProbe struct{ HTTPGet struct{ Path string } }
				}
			}
		}
	}
}

func readStatefulSet(t *testing.T, file string) (s statefulSet) {
	t.Helper()
	text, err := os.ReadFile(filepath.Join(manifests, file))
	if err != nil {
		t.Fatal(err)
	}
	for document := range strings.SplitSeq(string(text), "\n---\n") {
		s = statefulSet{}
		if err := yaml.Unmarshal([]byte(document), &s); err != nil {
			t.Fatal(err)
		}
		if s.Kind == "StatefulSet" {
			return s
		}
	}
	t.Fatalf("no StatefulSet in %s", file)
	return s
}

// environment is that of one pod, as Kubernetes makes it.
func (s *statefulSet) environment(t *testing.T, pod string) (env []string) {
	t.Helper()
	known := map[string]string{}
	for _, e := range s.Spec.Template.Spec.Containers[0].Env {
		switch e.ValueFrom.FieldRef.FieldPath {
		case "metadata.name":
			e.Value = pod
		case "metadata.namespace":
			e.Value = "locks"
		case "":
		default:
			t.Fatalf("%s comes from %s", e.Name, e.ValueFrom.FieldRef.FieldPath)
		}
		known[e.Name] = regexp.MustCompile(`\$\((\w+)\)`).ReplaceAllStringFunc(e.Value, func(name string) string {
			return known[name[2:len(name)-1]]
		})
		env = append(env, e.Name+"="+known[e.Name])
	}
	return env
}

// Both manifests run: their settings, with the secret and the certificates that
// the guide makes, give nodes whose probes succeed and that grant a lock. Each pod
// is a service with an address of its own on one machine.
func TestKubernetesManifestsRun(t *testing.T) {
	guide, err := os.ReadFile("../docs/operating/kubernetes.md")
	if err != nil {
		t.Fatal(err)
	}
	for file, count := range map[string]int{"single.yaml": 1, "cluster.yaml": 3} {
		t.Run(file, func(t *testing.T) {
			set := readStatefulSet(t, file)
			if set.Spec.Replicas != count {
				t.Fatalf("%d replicas", set.Spec.Replicas)
			}
			m := boot(t)
			program := filepath.Join(t.TempDir(), "ticketing")
			if err := os.WriteFile(program, archive(t, "linux_"+debianArchitecture(t))["ticketing"], 0o755); err != nil {
				t.Fatal(err)
			}
			m.put(program, "/usr/bin/ticketing")
			m.run("chmod", "755", "/usr/bin/ticketing")
			for _, command := range regexp.MustCompile(`(?m)^   (head|ticketing certs|mv) .*$`).FindAllString(string(guide), -1) {
				m.run("sh", "-c", "cd /tmp && "+command)
			}
			m.run("sh", "-c", "mkdir /secrets && mv /tmp/secrets /secrets && mv /tmp/certs /certs && chown -R 65532 /secrets /certs")

			user := set.Spec.Template.Spec.SecurityContext
			m.run("groupadd", fmt.Sprintf("--gid=%d", user.RunAsGroup), "pod") // systemd wants them to have names
			m.run("useradd", fmt.Sprintf("--uid=%d", user.RunAsUser), "--gid=pod", "pod")
			container := set.Spec.Template.Spec.Containers[0]
			var clients []string
			for i := range count {
				pod, address := fmt.Sprintf("%s-%d", set.Metadata.Name, i), fmt.Sprintf("127.0.1.%d", i+1)
				name := pod + ".ticketing-nodes"
				clients = append(clients, name+":5225")
				m.run("sh", "-c", fmt.Sprintf("echo %s %s >>/etc/hosts; mkdir -m 770 /data%d; chgrp %d /data%d", address, name+" "+name+".locks.svc", i, user.RunAsGroup, i))
				args := []string{"systemd-run", "--quiet", "--unit=" + pod,
					fmt.Sprintf("--uid=%d", user.RunAsUser), fmt.Sprintf("--gid=%d", user.RunAsGroup), "--property=BindPaths=" + fmt.Sprintf("/data%d:/data", i)}
				for _, e := range set.environment(t, pod) {
					args = append(args, "--setenv="+strings.Replace(e, "0.0.0.0:", address+":", 1))
				}
				m.run(append(args, "/usr/bin/ticketing", "serve")...)
			}
			for i := range count {
				for _, path := range []string{container.LivenessProbe.HTTPGet.Path, container.ReadinessProbe.HTTPGet.Path} {
					m.run("curl", "--silent", "--show-error", "--fail", "--retry", "30", "--retry-delay", "1", "--retry-all-errors", fmt.Sprintf("http://127.0.1.%d:5280%s", i+1, path))
				}
			}
			m.run("env", "AUTH_SECRET_FILE=/secrets/secrets", "TICKETING_ADDR="+strings.Join(clients, ","), "ticketing", "lock", "hello", "--keep=1h", "--", "true")
			if count > 1 {
				if status := m.run("curl", "--silent", "http://127.0.1.1:5280/cluster"); !strings.Contains(status, ".ticketing-nodes.locks.svc:5225") {
					t.Errorf("clients in other namespaces cannot resolve the leader: %s", status)
				}
			}
		})
	}
}
