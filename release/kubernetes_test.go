package release

import (
	"encoding/json"
	"fmt"
	"maps"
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
		if err := fits(dir, recipeBlocks(t, "Kubernetes", "yaml")[0]); err != nil {
			t.Errorf("the manual's CronJob, Kubernetes %s: %v", version, err)
		}
		for _, file := range []string{"single.yaml", "cluster.yaml", "settings.yaml", "import.yaml", "recover.yaml"} {
			text, err := os.ReadFile(filepath.Join(manifests, file))
			if err != nil {
				t.Fatal(err)
			}
			if err := fits(dir, string(text)); err != nil {
				t.Errorf("%s, Kubernetes %s: %v", file, version, err)
			}
			for right, wrong := range map[string]string{"replicas: ": "replicas: x", "readinessProbe:": "readyProbe:", "podSelector:": "pods:"} {
				if strings.Contains(string(text), right) && fits(dir, strings.Replace(string(text), right, wrong, 1)) == nil {
					t.Errorf("%s: %q fits the schemas", file, wrong)
				}
			}
		}
	}
}

// podName is the label in which Kubernetes puts the name of a StatefulSet's pod.
const podName = "statefulset.kubernetes.io/pod-name"

// A second pod of single.yaml would be an independent server, which grants the same keys.
func TestServicesOfASingleServerSelectOnePod(t *testing.T) {
	services := 0
	for document := range strings.SplitSeq(source(t, "", "deploy/kubernetes/single.yaml"), "\n---\n") {
		var object struct {
			Kind string
			Spec struct{ Selector map[string]any }
		}
		if err := yaml.Unmarshal([]byte(document), &object); err != nil {
			t.Fatal(err)
		}
		if object.Kind != "Service" {
			continue
		}
		services++
		if got := object.Spec.Selector[podName]; got != "ticketing-0" {
			t.Errorf("service %d selects the pod %v, want ticketing-0", services, got)
		}
	}
	if services != 2 {
		t.Errorf("the manifest has %d services, want 2", services)
	}
}

// kustomize's namePrefix changes no label, and yet no Service may select two servers of one namespace. With the patch from the
// header of single.yaml, a Service selects its own.
func TestKustomizeKeepsTwoSingleServersApart(t *testing.T) {
	needTools(t, "kubectl")
	manifest := source(t, "", "deploy/kubernetes/single.yaml")
	var advice strings.Builder
	for _, line := range regexp.MustCompile(`(?m)^#   (.*\n)`).FindAllStringSubmatch(manifest, -1) {
		advice.WriteString(line[1])
	}
	selectors, pods := map[string]map[string]string{}, map[string]map[string]string{}
	for _, changes := range []string{"", "namePrefix: unpatched-", advice.String()} {
		dir := t.TempDir()
		kustomization := "resources: [single.yaml]\n" + changes
		for file, text := range map[string]string{"single.yaml": manifest, "kustomization.yaml": kustomization} {
			if err := os.WriteFile(filepath.Join(dir, file), []byte(text), 0o644); err != nil {
				t.Fatal(err)
			}
		}
		for document := range strings.SplitSeq(output(t, exec.Command("kubectl", "kustomize", dir)), "\n---\n") {
			var object struct {
				Kind     string
				Metadata struct{ Name string }
				Spec     struct {
					Selector json.RawMessage
					Template struct {
						Metadata struct{ Labels map[string]string }
					}
				}
			}
			if err := yaml.Unmarshal([]byte(document), &object); err != nil {
				t.Fatal(err)
			}
			switch object.Kind {
			case "Service":
				var selector map[string]string
				if err := json.Unmarshal(object.Spec.Selector, &selector); err != nil {
					t.Fatal(err)
				}
				selectors[object.Metadata.Name] = selector
			case "StatefulSet":
				labels := object.Spec.Template.Metadata.Labels
				labels[podName] = object.Metadata.Name + "-0" // Kubernetes adds these two
				labels["apps.kubernetes.io/pod-index"] = "0"
				pods[labels[podName]] = labels
			}
		}
	}
	got := map[string][]string{}
	for service, selector := range selectors {
		for pod, labels := range pods {
			selects := true
			for key, value := range selector {
				selects = selects && labels[key] == value
			}
			if selects {
				got[service] = append(got[service], pod)
			}
		}
	}
	want := map[string][]string{
		"ticketing": {"ticketing-0"}, "ticketing-http": {"ticketing-0"},
		"unpatched-ticketing": {"ticketing-0"}, "unpatched-ticketing-http": {"ticketing-0"},
		"prod-ticketing": {"prod-ticketing-0"}, "prod-ticketing-http": {"prod-ticketing-0"},
	}
	if !reflect.DeepEqual(got, want) {
		t.Errorf("the Services select the pods %v, want %v", got, want)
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

// released is the commit of the last release whose installations the manifests must update.
const released = "a58b1645"

// source returns a file of the repository as it is in a commit, or with "" as it is now.
func source(t *testing.T, commit, path string) string {
	t.Helper()
	if commit != "" {
		return output(t, exec.Command("git", "show", commit+":"+path))
	}
	text, err := os.ReadFile(filepath.Join("..", path))
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

// object is what the tests need to know of a StatefulSet, a Job or a ConfigMap.
type object struct {
	Kind string
	Data map[string]string
	Spec struct {
		Replicas int
		Template struct {
			Spec struct {
				SecurityContext struct{ RunAsUser, RunAsGroup int }
				Containers      []container
				Volumes         []struct {
					Name   string
					Secret struct {
						SecretName string
						Optional   bool
					}
					PersistentVolumeClaim struct{ ClaimName string }
				}
			}
		}
	}
}

type container struct {
	Command []string
	Args    []string
	EnvFrom []struct{ ConfigMapRef struct{ Name string } }
	Env     []struct {
		Name, Value string
		ValueFrom   struct{ FieldRef struct{ FieldPath string } }
	}
	ReadinessProbe, LivenessProbe struct{ HTTPGet struct{ Path string } }
	Resources                     struct{ Limits struct{ Memory string } }
	VolumeMounts                  []struct{ Name, MountPath string }
}

// readObject returns the StatefulSet, Job or ConfigMap of a manifest.
func readObject(t *testing.T, commit, file string) *object {
	t.Helper()
	for document := range strings.SplitSeq(source(t, commit, "deploy/kubernetes/"+file), "\n---\n") {
		o := &object{}
		if err := yaml.Unmarshal([]byte(document), o); err != nil {
			t.Fatal(err)
		}
		if o.Kind == "StatefulSet" || o.Kind == "Job" || o.Kind == "ConfigMap" {
			return o
		}
	}
	t.Fatalf("nothing to run in %s", file)
	return nil
}

func (o *object) container() *container { return &o.Spec.Template.Spec.Containers[0] }

// environment is that of one pod in the namespace "locks", as Kubernetes makes it. Settings
// are those of the ConfigMap, or nil without one.
func (o *object) environment(t *testing.T, pod string, settings map[string]string) map[string]string {
	t.Helper()
	env := map[string]string{}
	if len(o.container().EnvFrom) > 0 {
		maps.Copy(env, settings)
	}
	for _, e := range o.container().Env {
		switch e.ValueFrom.FieldRef.FieldPath {
		case "metadata.name":
			e.Value = pod
		case "metadata.namespace":
			e.Value = "locks"
		case "":
		default:
			t.Fatalf("%s comes from %s", e.Name, e.ValueFrom.FieldRef.FieldPath)
		}
		env[e.Name] = regexp.MustCompile(`\$\((\w+)\)`).ReplaceAllStringFunc(e.Value, func(name string) string {
			return env[name[2:len(name)-1]]
		})
	}
	return env
}

// codeBlocks returns the blocks in one language that follow a heading of a page, up to the next heading.
func codeBlocks(t *testing.T, page, heading, language string) (blocks []string) {
	t.Helper()
	_, section, _ := strings.Cut(page, heading+"\n")
	section, _, _ = strings.Cut(section, "\n## ")
	for _, m := range regexp.MustCompile("(?s)```"+language+"\n(.*?)```").FindAllStringSubmatch(section, -1) {
		blocks = append(blocks, m[1])
	}
	if blocks == nil {
		t.Fatalf("no %s block under %q", language, heading)
	}
	return blocks
}
