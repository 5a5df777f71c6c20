package main

import (
	"fmt"
	"io"
	"log/slog"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/alecthomas/kong"

	"ticketing.example/internal/config/setting"
	"ticketing.example/loop"
)

// parse reads a command line without running it.
func parse(t *testing.T, environ []string, args ...string) (*serveCmd, error) {
	t.Helper()
	var commands cli
	parser, err := newParser(&commands, &process{stdout: io.Discard, stderr: io.Discard, environ: environ})
	if err != nil {
		t.Fatal(err)
	}
	_, err = parser.Parse(append([]string{"serve"}, args...))
	return &commands.Serve, err
}

// serveFlags returns the settings of serve that are shown to users: its flags
// but for --check, which is none.
func serveFlags(t *testing.T) []*kong.Flag {
	return slices.DeleteFunc(flagsOf(t, "serve"), func(f *kong.Flag) bool { return f.Name == "check" || f.Name == "throwaway" })
}

// model returns the command line as kong sees it.
func model(t *testing.T) *kong.Node {
	t.Helper()
	parser, err := newParser(&cli{}, &process{stdout: io.Discard, stderr: io.Discard})
	if err != nil {
		t.Fatal(err)
	}
	return parser.Model.Node
}

// flagsOf returns the flags of a command that are shown to users.
func flagsOf(t *testing.T, command string) []*kong.Flag {
	t.Helper()
	return slices.DeleteFunc(slices.Clone(childOf(model(t), command).Flags), func(f *kong.Flag) bool { return f.Hidden })
}

// Without settings, serve runs the server of loop.Defaults, for this machine alone.
func TestDefaults(t *testing.T) {
	c, err := parse(t, nil)
	if err != nil {
		t.Fatal(err)
	}
	cfg, err := c.config(t.Context(), slog.New(slog.DiscardHandler))
	if err != nil {
		t.Fatal(err)
	}
	want := loop.Defaults()
	want.ListenAddr, want.Loops, want.ClusterName = "127.0.0.1:5225", defaultLoops(), "ticketing"
	want.MinThreads, want.MaxThreads = 1, want.Loops
	want.Logger, want.Processors = cfg.Server.Logger, cfg.Server.Processors
	for i, f := range reflect.VisibleFields(reflect.TypeOf(want)) {
		if got, want := reflect.ValueOf(cfg.Server).Field(i).Interface(), reflect.ValueOf(want).Field(i).Interface(); got != want {
			t.Errorf("%s is %v by the default of its flag (serve.go), and %v in loop.Defaults", f.Name, got, want)
		}
	}
	if want := "127.0.0.1:5280"; cfg.Admin.Bind != want {
		t.Errorf("the default admin address is %q, want %q", cfg.Admin.Bind, want)
	}
	if cfg.Cluster != nil {
		t.Error("the default is a cluster, want a single node")
	}
	if cfg.State != "" {
		t.Errorf("the default state directory is %q, want none", cfg.State)
	}
	if c.AllowInsecure {
		t.Error("the default of --allow-insecure is true, want false")
	}
	if want.Loops < 1 {
		t.Errorf("the default number of loops is %d, want at least 1", want.Loops)
	}
}

// Every number is tried on both sides of both its ends, as a flag and as a
// variable; the server's own check must agree on each.
func TestRanges(t *testing.T) {
	for _, f := range reflect.VisibleFields(reflect.TypeFor[serveCmd]()) {
		if f.Type != reflect.TypeFor[setting.Count]() {
			continue
		}
		name := f.Tag.Get("env")
		flag := "--" + strings.ToLower(strings.ReplaceAll(name, "_", "-"))
		low, high := setting.Bounds(f.Tag.Get("range"), strconv.Atoi)
		for _, n := range []int{low - 1, low, high, high + 1} {
			allowed := low <= n && n <= high
			_, flagErr := parse(t, nil, fmt.Sprintf("%s=%d", flag, n))
			_, variableErr := parse(t, []string{fmt.Sprintf("%s=%d", name, n)})
			server := loop.Defaults()
			field := reflect.ValueOf(&server).Elem().FieldByName(f.Name)
			if f.Name == "LoopThreads" {
				server.Loops, field = high, reflect.ValueOf(&server.MaxThreads).Elem()
			}
			field.Set(reflect.ValueOf(n).Convert(field.Type()))
			unset := n == 0 && f.Tag.Get("default") == ""
			if flagErr == nil != allowed || variableErr == nil != allowed || server.Validate() == nil != (allowed || unset) {
				t.Errorf("%s=%d: allowed by its range in serve.go: %v; errors of the flag: %v, of the variable: %v, of loop.Config.Validate: %v",
					name, n, allowed, flagErr, variableErr, server.Validate())
			}
			want := fmt.Sprintf("%s (%s) is %q: must be %d..%d", name, flag, strconv.Itoa(n), low, high)
			if !allowed && (simplifyParseError(flagErr).Error() != want || simplifyParseError(variableErr).Error() != want) {
				t.Errorf("%v, %v: want %s", simplifyParseError(flagErr), simplifyParseError(variableErr), want)
			}
		}
	}
	for given, allowed := range map[string]bool{"-1ns": false, "0": true, "0s": true, "5m": true, "5m0.000000001s": false, "10": false} {
		_, err := parse(t, nil, "--drain-timeout="+given)
		if err == nil != allowed {
			t.Errorf("DRAIN_TIMEOUT=%s: %v", given, err)
		}
	}
}

func TestValues(t *testing.T) {
	for args, allowed := range map[string]bool{
		"--loops=1e2":                  false,
		"--loops=0x10":                 false,
		"--loops=":                     false,
		"--loops":                      false,
		"--loops -1":                   false,
		"--log-level=warn":             true,
		"--log-level=WARN":             true,
		"--log-level=":                 false,
		"--log-format=json":            true,
		"--log-format=yaml":            false,
		"--allow-insecure":             true,
		"--allow-insecure=true":        true,
		"--allow-insecure=0":           true,
		"--allow-insecure=":            false,
		"--allow-insecure=perhaps":     false,
		"--listen-addr=[::1]:0":        true,
		"--listen-addr=:65535":         true,
		"--listen-addr=:65536":         false,
		"--listen-addr=:-1":            false,
		"--listen-addr=:http":          false,
		"--listen-addr=127.0.0.1":      false,
		"--listen-addr=::1:5225":       false,
		"--listen-addr=":               false,
		"--admin-addr=":                true,
		"--admin-addr=nonsense":        false,
		"--loops=1 --loops=2":          true,
		"--max-key=1":                  false,
		"--max-keys=1 more":            false,
		"--auth-secret=x --max-keys=5": true,
	} {
		_, err := parse(t, nil, strings.Fields(args)...)
		if accepted := err == nil; accepted != allowed {
			t.Errorf("serve accepts %q: %t, want %t (error: %v)", args, accepted, allowed, err)
		}
	}
}

func TestAFlagWins(t *testing.T) {
	environ := []string{"MAX_KEYS=5", "ALLOW_INSECURE=true", "ADMIN_ADDR=", "LOOPS=none"}
	c, err := parse(t, environ, "--max-keys=6", "--loops=3")
	if err != nil {
		t.Fatal(err)
	}
	if c.MaxKeys != 6 {
		t.Errorf("MaxKeys is %d, want the flag's 6", c.MaxKeys)
	}
	if c.Loops != 3 {
		t.Errorf("Loops is %d, want the flag's 3", c.Loops)
	}
	if !c.AllowInsecure {
		t.Error("AllowInsecure is false, want the variable's true")
	}
	if c.AdminAddr != "" {
		t.Errorf("AdminAddr is %q, want the variable's empty value", c.AdminAddr)
	}

	c, err = parse(t, environ[:3], "--allow-insecure=false")
	if err != nil {
		t.Fatal(err)
	}
	if c.AllowInsecure {
		t.Error("AllowInsecure is true, want the flag's false")
	}
	if c.MaxKeys != 5 {
		t.Errorf("MaxKeys is %d, want the variable's 5", c.MaxKeys)
	}
}

// The test process's own environment must not leak into what is parsed.
func TestOnlyTheGivenEnvironmentCounts(t *testing.T) {
	t.Setenv("MAX_KEYS", "nonsense")
	if _, err := parse(t, nil); err != nil {
		t.Error(err)
	}
}

func TestEverySettingIsDescribed(t *testing.T) {
	for _, flag := range serveFlags(t) {
		if flag.Help == "" || flag.Tag.Get("range") == "" || len(flag.Envs) != 1 {
			t.Errorf("--%s: help %q, range %q, variables %v", flag.Name, flag.Help, flag.Tag.Get("range"), flag.Envs)
		}
		if want := strings.ToUpper(strings.ReplaceAll(flag.Name, "-", "_")); len(flag.Envs) == 1 && flag.Envs[0] != want {
			t.Errorf("--%s has the variable %s, want %s", flag.Name, flag.Envs[0], want)
		}
	}
}
