package health

import (
	"cmp"
	"encoding/json"
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"ticketing.example/internal/api"
	"ticketing.example/internal/replica"
)

// world is a node or a cluster, which the lines of a story change. At first it is healthy, and n1 leads.
//
//	cluster 3             has so many voters; without this line, it is a single node
//	ask n2                the node that is asked; by default n1
//	joining n2            this member sends the others no report
//	unasked               the witnesses are not asked, as for the metrics
//	status FIELD...       sets fields of /status
//	n2,n3 FIELD...        sets fields of these members
//	n1,n2 > n3 FIELD...   sets fields of these links; <> means both directions
//
// A FIELD is a path of JSON names with a value, as in health.disk_free=8192. The default value is true.
type world struct {
	t       *testing.T
	status  api.Status
	asked   string
	joining string
	unasked bool
}

func newWorld(t *testing.T) *world {
	return &world{t: t, asked: "n1", status: api.Status{Ready: true, Vitals: &replica.Vitals{}}}
}

var word = regexp.MustCompile(`(?:"[^"]*"|\S)+`)

func (w *world) apply(line string) {
	words := word.FindAllString(line, -1)
	switch {
	case words[0] == "cluster":
		w.makeCluster(words[1])
	case words[0] == "ask":
		w.asked = words[1]
	case words[0] == "joining":
		w.joining = words[1]
	case words[0] == "unasked":
		w.unasked = true
	case words[0] == "status":
		w.set(&w.status, words[1:])
	case words[1] == ">":
		w.setLinks(words[0], words[2], words[3:])
	case words[1] == "<>":
		w.setLinks(words[0], words[2], words[3:])
		w.setLinks(words[2], words[0], words[3:])
	default:
		for name := range strings.SplitSeq(words[0], ",") {
			w.set(w.member(name), words[1:])
		}
	}
}

func (w *world) makeCluster(size string) {
	n, err := strconv.Atoi(size)
	if err != nil {
		w.t.Fatal(err)
	}
	w.status.Cluster = &replica.Status{}
	for i := range n {
		name := fmt.Sprint("n", i+1)
		report := &replica.Vitals{Term: 1, Leader: "n1", Serving: i == 0, Links: map[string]replica.Link{}}
		for k := range n {
			report.Links[fmt.Sprint("n", k+1)] = replica.Link{}
		}
		delete(report.Links, name)
		w.status.Cluster.Members = append(w.status.Cluster.Members, replica.Member{
			Name: name, ID: name, Voter: true, Vitals: report, Health: &replica.Health{DiskFree: 5e9, DiskSize: 10e9, WritingSeconds: new(0.0)},
		})
	}
}

func (w *world) member(name string) *replica.Member {
	members := w.status.Cluster.Members
	return &members[slices.IndexFunc(members, func(m replica.Member) bool { return m.Name == name })]
}

func (w *world) setLinks(from, to string, fields []string) {
	for a := range strings.SplitSeq(from, ",") {
		for b := range strings.SplitSeq(to, ",") {
			links := w.member(a).Vitals.Links
			l := links[b]
			w.set(&l, fields)
			links[b] = l
		}
	}
}

func (w *world) set(target any, fields []string) {
	for _, field := range fields {
		path, value, hasValue := strings.Cut(field, "=")
		if !hasValue {
			value = "true"
		}
		if !json.Valid([]byte(value)) {
			value = strconv.Quote(value)
		}
		for _, name := range slices.Backward(strings.Split(path, ".")) {
			value = fmt.Sprintf("{%q: %s}", name, value)
		}
		decoder := json.NewDecoder(strings.NewReader(value))
		decoder.DisallowUnknownFields()
		if err := decoder.Decode(target); err != nil {
			w.t.Fatalf("%s: %v", field, err)
		}
	}
}

// statusOf returns what a member can know.
func (w *world) statusOf(name string) *api.Status {
	s, c := w.status, *w.status.Cluster
	own := cmp.Or(w.member(name).Vitals, &replica.Vitals{})
	s.Cluster, c.Node = &c, name
	c.Term, c.Leader = own.Term, own.Leader
	c.Serving, c.NotReady = own.Serving, own.NotReady
	c.Members = slices.Clone(c.Members)
	for i := range c.Members {
		m := &c.Members[i]
		m.Health = new(*m.Health)
		m.Health.SilentSeconds = own.Links[m.Name].SilentSeconds
		if own.Links[m.Name].NeverAnswered || (m.ID == "" && m.Name != name) {
			m.Health = nil
		}
		if !Answers(m) || m.Name == w.joining && m.Name != name {
			m.Vitals = nil
		}
	}
	return &s
}

// judge gathers the statuses as package admin does.
func (w *world) judge() *api.Health {
	if w.status.Cluster == nil || len(w.status.Cluster.Members) == 0 {
		return Judge(&w.status)
	}
	status := w.statusOf(w.asked)
	if w.unasked {
		return Judge(status)
	}
	var others []*api.Status
	for _, name := range Witnesses(status) {
		others = append(others, w.statusOf(name))
	}
	return Judge(status, others...)
}
