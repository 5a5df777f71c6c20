package main

import (
	"fmt"
	"regexp"
	"slices"
	"strings"

	"github.com/agnivade/levenshtein"
	"github.com/alecthomas/kong"
)

// kubernetesVariable matches the variables that Kubernetes injects into containers for a Service whose name
// begins with "ticketing". They are not settings.
var kubernetesVariable = regexp.MustCompile(`^TICKETING(_\w+)?_(SERVICE_HOST|SERVICE_PORT(_\w+)?|PORT(_\d+_(TCP|UDP|SCTP)(_(PROTO|PORT|ADDR))?)?)$`)

// installVariable matches the variables with which a Dockerfile or a CI job says what to install. None of them may read
// as the address of a server, as TICKETING_URL would.
var installVariable = regexp.MustCompile(`^TICKETING_(VERSION|RELEASE|TAG|REF|COMMIT|IMAGE(_TAG|_DIGEST)?|ARCH|DOWNLOAD_URL|CHECKSUM|SHA\d*(SUM)?)$`)

// isNoSetting reports whether a variable with the prefix TICKETING_ is meant for other programs, or for tests.
func isNoSetting(name string) bool {
	return kubernetesVariable.MatchString(name) || installVariable.MatchString(name) || strings.HasPrefix(name, "TICKETING_TEST_")
}

// variablesOf returns the environment variables of a command and its subcommands.
func variablesOf(node *kong.Node) (all []string) {
	for _, flag := range node.Flags {
		all = append(all, flag.Envs...)
	}
	for _, child := range node.Children {
		all = append(all, variablesOf(child)...)
	}
	return all
}

// checkVariables refuses an unknown variable with the prefix TICKETING_. Only some client settings have that
// prefix, so such a variable is probably a server setting that would be silently ignored. The error lists the
// variables that do have the prefix.
func checkVariables(app *kong.Node, environ []string) error {
	known := append(variablesOf(app), keyVariable, tokenVariable, slotVariable)
	known = slices.DeleteFunc(known, func(name string) bool { return !strings.HasPrefix(name, "TICKETING_") })
	slices.Sort(known)
	known = slices.Compact(known)
	for _, entry := range environ {
		name, _, _ := strings.Cut(entry, "=")
		if strings.HasPrefix(name, "TICKETING_") && !slices.Contains(known, name) && !isNoSetting(name) {
			return settingFailed(fmt.Errorf("unknown variable %s: must be one of %s; the server's settings have no prefix, as in MAX_KEYS", name, strings.Join(known, ", ")))
		}
	}
	return nil
}

// removedSettings says what replaces each setting that no longer exists. Hosts and prepared directories may still
// have these variables, so they are ignored with a warning.
var removedSettings = map[string]string{
	"CLUSTER_FOUND":           "use ticketing cluster init --force",
	"CLUSTER_FORCE_BOOTSTRAP": "use ticketing cluster init --force",
	"RANDOM_FIRST_TOKEN":      "a new cluster always adds the random number",
}

// removedIn returns the names of the removedSettings in an environment.
func removedIn(environ []string) (names []string) {
	for _, entry := range environ {
		if name, _, _ := strings.Cut(entry, "="); removedSettings[name] != "" {
			names = append(names, name)
		}
	}
	return names
}

// misspeltVariable pairs an unknown variable with the setting that it resembles.
type misspeltVariable struct{ given, meant string }

// misspelt returns the variables that differ from a setting of a command in at most one letter in six, as
// MAX_CONECTIONS does.
func misspelt(command *kong.Node, environ []string) (all []misspeltVariable) {
	names := variablesOf(command)
	for _, entry := range environ {
		given, _, _ := strings.Cut(entry, "=")
		if slices.Contains(names, given) {
			continue
		}
		for _, name := range names {
			if levenshtein.ComputeDistance(strings.ToUpper(given), name) <= len(name)/6 {
				all = append(all, misspeltVariable{given, name})
				break
			}
		}
	}
	return all
}
