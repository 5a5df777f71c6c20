package main

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"runtime"
	"strings"
	"time"

	"golang.org/x/sys/unix"
)

// The pages with generated sections, relative to the directory of the flag -docs.
const (
	performancePage = "performance.md"
	benchmarksPage  = "../internals/benchmarks.md"
)

// pageOf returns the page that has the generated section with the given name.
func pageOf(name string) string {
	switch name {
	case "machine", "libraries", "memory", "zones", "failover":
		return performancePage
	}
	return benchmarksPage
}

// publishPart writes a part's table into the manual, if it has one, and the headline figures into the README.
func publishPart(docs, name string, all figures, caption string) error {
	table := all.table()
	if table == "" {
		return nil
	}
	if err := publish(docs, name, table+all.footnotes()+caption); err != nil {
		return err
	}
	readme := filepath.Join(docs, "../../README.md")
	switch name {
	case "libraries": // only this part publishes the machine and versions: a run of another may find a different etcd
		return errors.Join(publish(docs, "machine", machine()), publishIn(readme, "headlines", headlines(all)+caption))
	case "failover":
		return publishIn(readme, name, table+caption)
	}
	return nil
}

// publish replaces the generated section with the given name.
func publish(docs, name, text string) error {
	return publishIn(filepath.Join(docs, pageOf(name)), name, text)
}

// headlines returns the README's table: the rates of the libraries.
func headlines(libraries figures) string {
	var rates figures
	for _, f := range libraries {
		if column, ok := strings.CutSuffix(f.Column, ": pairs/s"); ok {
			rate := *f
			rate.Column = strings.Replace(column, "64 on", "64 callers on", 1)
			rates = append(rates, &rate)
		}
	}
	return rates.table()
}

// publishIn replaces the text between the begin and end markers of name in a Markdown file.
func publishIn(path, name, text string) error {
	page, err := os.ReadFile(path)
	if err != nil {
		return err
	}
	begin, end := "<!-- compare:"+name+":begin -->\n", "<!-- compare:"+name+":end -->\n"
	before, rest, _ := strings.Cut(string(page), begin)
	_, after, found := strings.Cut(rest, end)
	if !found {
		return fmt.Errorf("%s has no place for the table %s: add %q and %q", path, name, begin, end)
	}
	return os.WriteFile(path, []byte(before+begin+text+end+after), 0o644)
}

// machine returns a sentence with the date, the hardware and the software versions of this run.
func machine() string {
	info, _ := os.ReadFile("/proc/cpuinfo")
	cpu := "unknown CPU"
	if m := regexp.MustCompile(`model name\s*: (.*)`).FindSubmatch(info); m != nil {
		cpu = string(m[1])
	}
	var system unix.Utsname
	_ = unix.Uname(&system)
	number := regexp.MustCompile(`\d+(\.\d+)+`)
	facts := []string{"Linux " + number.FindString(string(system.Release[:])), "Go " + number.FindString(runtime.Version())}
	for _, server := range [][2]string{{"etcd", "etcd"}, {"Redis", "redis-server"}, {"PostgreSQL", postgresProgram("postgres")}} {
		if out, err := exec.Command(server[1], "--version").Output(); err == nil {
			facts = append(facts, server[0]+" "+string(number.Find(out)))
		}
	}
	return fmt.Sprintf("Measured on %s with %d CPUs (%s), %s.\n", time.Now().UTC().Format(time.DateOnly), runtime.NumCPU(), cpu, strings.Join(facts, ", "))
}
