package chaos

// mistakes lists the planted bugs that a chaos run must detect (broken.go).
var mistakes = []mistake{
	{
		Name:   "the page of holds lacks one holder of a shared key",
		Edits:  []edit{{"shard/holdlist/read.go", "if h.Deadline > clock {", "if h.Deadline > clock && (h.Terms.Limit != 2 || h.Token%2 == 0) {"}},
		Single: true, Quiet: true,
	},
	{
		Name: "answers before the log has committed what they tell",
		Edits: []edit{{"loop/member.go",
			"l.srv.cfg.Replica.Submit(",
			"defer l.srv.Confirm(l.idx, t.seq); l.srv.cfg.Replica.Submit("},
			// Reusing the records that early would corrupt the log, and stop every node for good.
			{"loop/member.go", "maxSpareRecordBuffers = 64", "maxSpareRecordBuffers = 0"}},
		Only: []string{"cut both ways", "one-way partition", "kill", "power cut"},
	},
	{
		Name: "a new leader takes the leases that it finds to have ended",
		Edits: []edit{{"shard/restart.go",
			"s.setDeadline(i, e, now.Add(r.Lease-r.Elapsed))",
			"s.setDeadline(i, e, now)"}},
		Only: []string{"kill", "transfer", "restart", "pause"},
	},
	{
		Name:  "the end of a lease ends whatever hold there is",
		Edits: []edit{{"shard/expiries.go", " && e.token == item.token && e.deadline == item.at {", " {"}},
		Only:  []string{"transfer", "reset"},
	},
	{
		Name: "reads without proof of the lead",
		Edits: []edit{{"cluster/core/turns.go",
			"reads = reads || queue[n].Read",
			"reads = false"}},
		Only: []string{"two leaders"}, Quiet: true,
	},
	{
		Name: "M where what was asked may have been done",
		Edits: []edit{{"loop/leadership.go",
			"answer.outcome = shard.MaybeDone\n",
			"answer.outcome = shard.Undone\n"}},
		Only: []string{"deaf leader"}, Quiet: true,
	},
	{
		Name: "a new leader begins with tokens of before",
		Edits: []edit{
			{"loop/leadership.go", "Tokens.Reset(state.Counter)", "Tokens.Reset(state.Counter / 2)"},
			{"cluster/state/apply.go", "if r.Token <= m.termCounter {", "if false {"},
		},
		Only: []string{"transfer", "kill"},
	},
	{
		Name: "the clock of the cluster runs ahead",
		Edits: []edit{{"cluster/core/clock.go",
			"k.reading += max(",
			"k.reading += 3 * max("}},
		Only: []string{"transfer", "kill"},
	},
	{
		Name: "the log is not synced",
		Edits: []edit{{"cluster/internal/storage/disk.go",
			"return d.wal.Save(hard, entries)",
			"d.wal.SetUnsafeNoFsync(); return d.wal.Save(hard, entries)"}},
		Only: []string{"power cut"},
	},
	{
		Name: "unsynced: the leader counts its own write",
		Edits: []edit{{"cluster/core/durable.go",
			"if !c.backlog.Hold(m) {",
			"if m.GetType() == raftpb.MsgAppResp && m.GetTo() == c.id || !c.backlog.Hold(m) {"}},
		Only: []string{"power cut of a slow quorum"},
	},
	{
		Name: "unsynced: a follower acknowledges",
		Edits: []edit{{"cluster/core/durable.go",
			"if !c.backlog.Hold(m) {",
			"if m.GetType() == raftpb.MsgAppResp && m.GetTo() != c.id || !c.backlog.Hold(m) {"}},
		Only: []string{"power cut of a slow quorum"},
	},
	{
		Name: "unsynced: the leader announces the commit",
		Edits: []edit{{"cluster/core/durable.go",
			"min(c.backlog.Durable().Index, c.machine.Index())",
			"c.machine.Index()"}},
		Only: []string{"power cut of a slow leader"},
	},
	{
		Name: "unsynced: a follower votes",
		Edits: []edit{{"cluster/core/durable.go",
			"if !c.backlog.Hold(m) {",
			"if isGrantedVote(m) && m.GetTo() != c.id || !c.backlog.Hold(m) {"}},
		Only: []string{"power cut of a slow voter"},
	},
	{
		Name:  "unsynced: a candidate wins",
		Edits: []edit{{"cluster/core/step.go", "if c.maybeHoldVote(m) {", "if false {"}},
		Only:  []string{"power cut of a slow voter"}, Quiet: true,
	},
	{
		Name:  "readers overtake a waiting writer",
		Edits: []edit{{"shard/acquire.go", "!s.isFirst(now, a, e) || !s.hasRoom(", "!s.hasRoom("}},
		Only:  []string{"transfer"},
	},
	{
		Name: "an extension renews only the first of several permits",
		Edits: []edit{{"loop/permits.go",
			"if o := l.shard.Extend(l.now, x); o != shard.Extended {",
			"if o := l.shard.Extend(l.now, x); true {"}},
		Only: []string{"transfer"},
	},
	{
		Name: "key sets: mail posted before records", RefusedByState: true,
		Edits: []edit{{"loop/member.go", "m.submitTurn()\n",
			"if m.loop.shard.HasWork() { m.loop.postShardMail(); time.Sleep(time.Millisecond) }\nm.submitTurn()\n"}},
		Only: []string{"transfer"},
	},
	{
		Name: "key sets: one record per key",
		Edits: []edit{
			{"shard/journal.go", `"math"`, `"bytes"; "math"; "sync"`},
			{"shard/journal.go", "func (s *Shard) record(r *replica.Record) {", `var granted sync.Map
				func (s *Shard) record(r *replica.Record) {
					keys, _ := granted.LoadOrStore([2]any{s.journal, r.Token}, bytes.Clone(r.Key))
					if !bytes.Contains(keys.([]byte), []byte(" ")) { keys = r.Key }
					for _, r.Key = range bytes.Fields(keys.([]byte)) { s.recordOne(r) }
				}
				func (s *Shard) recordOne(r *replica.Record) {`},
		},
		Only: []string{"transfer"},
	},

	{
		Name: "one server: a taken slot is granted again", Single: true,
		Edits: []edit{{"shard/slots.go", "taken[slot] = true", "taken[slot] = false"}},
	},
	{
		Name: "one server: any token releases", Single: true,
		Edits: []edit{{"shard/release.go", "case e.token == token && ", "case "}},
	},
	{
		Name: "one server: leases end early", Single: true,
		Edits: []edit{
			{"shard/acquire.go", " && now >= e.deadline {\n\t\tt, pos,", " {\n\t\tt, pos,"},
			{"shard/acquire.go", "now >= e.deadline {\n\t\ts.expire(", "now >= e.deadline-900e6 {\n\t\ts.expire("},
		},
	},
}
