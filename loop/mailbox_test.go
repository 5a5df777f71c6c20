package loop

import (
	"fmt"
	"sync"
	"testing"

	"ticketing.example/codec"
	"ticketing.example/internal/base/invariants"
)

// sampleRelease is the request that mailRoundTrip sends.
var sampleRelease = message{permit: releasePermit, Command: codec.Command{Verb: codec.VerbRelease, Token: 1, Keys: []byte("a-key-of-24-bytes-length"), FirstKey: 24}}

// mailRoundTrip sends so many requests to the other loop by mail and takes their answers.
func mailRoundTrip(t testing.TB, here, there *loop, requests int) {
	for range requests {
		if !here.srv.budgets.Releases.TryTake() {
			t.Fatal("the lane is full")
		}
		here.outbox(there.idx).add(&sampleRelease)
	}
	here.postOutboxes(true)
	there.receive()
	there.postOutboxes(true)
	here.receive()
	if n := here.srv.budgets.Releases.Used(); n != 0 {
		t.Fatalf("%d requests are not answered", n)
	}
}

// Mail allocates nothing once there is a batch.
func TestMailAllocatesNothing(t *testing.T) {
	if invariants.Race {
		t.Skip("the race detector allocates")
	}
	here, there := newUnstartedLoops(t)
	for _, requests := range []int{1, 64, 512} {
		mailRoundTrip(t, here, there, requests) // makes room
		if n := testing.AllocsPerRun(100, func() { mailRoundTrip(t, here, there, requests) }); n != 0 {
			t.Errorf("%d asks: %v allocations", requests, n)
		}
	}
}

// BenchmarkMail is a round trip between two loops without a change of threads: to wake a
// loop costs one write to its eventfd here.
func BenchmarkMail(b *testing.B) {
	for _, requests := range []int{1, 16, 64, 256} {
		b.Run(fmt.Sprintf("asks=%d", requests), func(b *testing.B) {
			here, there := newUnstartedLoops(b)
			b.ReportAllocs()
			for b.Loop() {
				mailRoundTrip(b, here, there, requests)
			}
			b.ReportMetric(float64(b.Elapsed().Nanoseconds())/float64(b.N*requests), "ns/ask")
		})
	}
}

// A mailbox keeps each sender's order and loses nothing. Only the push into an empty mailbox returns true, to wake the
// loop.
func TestMailbox(t *testing.T) {
	const senders, each = 4, 5000
	var m mailbox
	firsts := make(chan struct{}, senders*each)
	var wg sync.WaitGroup
	for from := range senders {
		wg.Go(func() {
			for i := range each {
				if m.push(&batch{msgs: []message{{Command: codec.Command{ID: uint64(i), Token: uint64(from)}}}}) {
					firsts <- struct{}{}
				}
			}
		})
	}
	next := make([]uint64, senders)
	for got := 0; got < senders*each; {
		<-firsts // a wake: there is something
		list := m.takeAll()
		if list == nil {
			t.Fatal("woken for nothing")
		}
		for b := list; b != nil; b = b.next {
			if mail := b.msgs[0]; mail.ID != next[mail.Token] {
				t.Fatalf("batch %d of sender %d, want %d", mail.ID, mail.Token, next[mail.Token])
			} else {
				next[mail.Token]++
			}
			got++
		}
	}
	wg.Wait()
	if len(firsts) != 0 || m.takeAll() != nil {
		t.Fatalf("%d wakes left", len(firsts))
	}
}

// An operator's question is a task. If it overtook the mail about a freed set, it would find a key still reserved.
func TestTaskRunsAfterEarlierMail(t *testing.T) {
	here, there := newUnstartedLoops(t)
	if !here.srv.budgets.Releases.TryTake() {
		t.Fatal("the lane is full")
	}
	here.outbox(there.idx).add(&sampleRelease)
	here.postOutboxes(true)
	answered := false
	there.do(func() { answered = !here.mail.empty() })
	there.thread.Load().serveWoken(there)
	if !answered {
		t.Error("the task has found no answer to the mail, want the mail served first")
	}
}
