package sim

import (
	"bytes"
	"time"

	"ticketing.example/internal/replica"
)

func (*server) Locate(key []byte) (int, uint64) { return place(string(key)) }

// post carries the mail of a shard by the rules of shard.Mail. It may take longer than a commit.
func (s *server) post(loop int) {
	for _, m := range s.shards[loop].TakeMail() {
		s.mail[m.To] = append(s.mail[m.To], m)
		s.n.w.after(s.n.w.upTo(10*time.Millisecond), func() {
			s.n.deliver(func() { s.receive(m.To) })
		})
	}
}

func (s *server) receive(loop int) {
	for s.epoch != 0 && len(s.mail[loop]) > 0 {
		m := s.mail[loop][0]
		s.mail[loop] = s.mail[loop][1:]
		s.shards[loop].Receive(s.now(), m)
		s.finish(loop, nil)
	}
}

// postEarly is a mistake: another loop acts on mail while the sender still has its records.
func (s *server) postEarly(loop int) {
	if loop == 0 {
		s.post(0)
		s.receive(1)
	}
}

// perKey is a mistake: the grant of a set becomes several records.
func perKey(records []byte) (split []byte) {
	for len(records) > 0 {
		r, n, _ := replica.ParseRecord(records)
		records = records[n:]
		for _, r.Key = range bytes.Fields(r.Key) {
			split = replica.AppendRecord(split, &r)
		}
	}
	return split
}
