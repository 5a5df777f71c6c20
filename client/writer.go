package client

import (
	"runtime"
	"time"

	"ticketing.example/codec"
)

// write is the writer's goroutine: it takes what is queued and sends it, many
// frames in one Write.
func (s *session) write() {
	for woken := true; ; { // for the hello
		switch sent, ok := s.flush(woken); {
		case !ok:
			<-s.stop
			return
		case sent:
			woken = false
			continue
		}
		select {
		case <-s.wake:
		case <-s.stop:
			return
		}
		woken = true // there are calls to take, or probes
		// Calls seldom come alone: the goroutines that are ready to run queue
		// theirs first, and one Write carries them all.
		runtime.Gosched()
	}
}

// flush sends one batch, if there is one or the writer was woken. ok is false if the session writes no more.
func (s *session) flush(woken bool) (sent, ok bool) {
	d := &s.direct
	d.writing.Lock()
	defer d.writing.Unlock()
	if d.batch = s.c.take(s, d.batch[:0]); len(d.batch) == 0 && !woken {
		return false, true
	}
	defer s.wakeReader()
	return true, s.sendBatch()
}

// sendBatch encodes and writes the batch, or puts it back if the session writes no more.
func (s *session) sendBatch() (ok bool) {
	d := &s.direct
	defer clear(d.batch)
	if d.out, ok = s.encode(d.batch, d.out[:0]); !ok {
		s.c.requeue(d.batch)
		return false
	}
	return len(d.out) == 0 || s.send(d.out)
}

// encode moves the calls of batch into the session's tables and appends their
// frames to out. From here on a byte of them may have left. It reports false,
// with nothing changed, when the session has ended or a Write has failed.
func (s *session) encode(batch []*call, out []byte) ([]byte, bool) {
	var ended []*call
	s.mu.Lock()
	if s.end.kind != endNone || s.failedBatch != 0 {
		s.mu.Unlock()
		return out, false
	}
	s.batch++
	if s.batch == 1 { // a poll has sent the first hello, and a full server would refuse a repeated one (E12.4)
		out = codec.AppendHello2(s.appendHello(out, ""), s.channel, s.generation)
	}
	out, s.controlFrames = append(out, s.controlFrames...), nil
	now, earliest, sent := s.c.now(), never, uint64(0)
	for _, k := range batch {
		if s.closing && k.kind == kindAcquire {
			if s.c.completeClosed(k) {
				ended = append(ended, k)
			}
			continue
		}
		left := k.deadline.sub(now)
		if k.background { // it must not outlast its lease, even if the machine was suspended
			left = k.deadline.sub(s.c.exactNow())
		}
		if left <= 0 || k.extends != nil && !k.extends.unreleased() { // an extension after the release could lock the key again
			if s.c.completeUnsent(k, nil) {
				ended = append(ended, k)
			}
			continue
		}
		if err := s.unsupported(k); err != nil {
			v := outcomeRefused
			if k.resent {
				v = outcomeIndeterminate
			}
			if s.c.completeQueued(k, v, err) {
				ended = append(ended, k)
			}
			continue
		}
		k.session.Store(s) // before the state: a caller that sees callInFlight locks this session
		if !k.state.CompareAndSwap(callQueued, callInFlight) {
			s.c.free(k) // its caller has left
			continue
		}
		k.batch, k.frameOffset = s.batch, len(out)
		if k.kind == kindAcquire {
			out = s.encodeAcquire(k, now, left, out)
			earliest = min(earliest, k.probeAt)
		} else {
			out = s.encodeRelease(k, now, out)
		}
		s.active++
		sent++
		earliest = min(earliest, k.overdueAt)
	}
	out = s.encodeProbes(now, out)
	s.nextDue = min(s.nextDue, earliest)
	if sent > 0 && s.usesPings() {
		s.silence.start(now)
	}
	earliest = min(earliest, s.silence.checkAt)
	s.load.Store(int32(s.active))
	s.mu.Unlock()
	s.c.deliverAll(ended)
	s.c.scheduleSweep(earliest)
	s.c.counts.frames.Add(sent)
	return out, true
}

// encodeAcquire carries out §2.3 and §2.4: the frame's wait is what is left of
// the deadline, or of the caller's context, rounded up, and a wait of 0 stays 0.
// The verdict is overdue a grace after a healthy server's is due (§2.7).
func (s *session) encodeAcquire(k *call, now instant, left time.Duration, out []byte) []byte {
	level := s.level.Load()
	delayed := k.isRetry || k.waitStart < s.negotiatedAt // it belongs ahead of those that began to wait later
	exact := level == levelOrdered && (delayed || k.flags.survives || k.flags.mixLimits)
	wait, unit := time.Duration(0), time.Second
	if exact {
		unit = time.Millisecond
	}
	if !k.immediate {
		wait = (max(0, min(left, k.ctxDeadline.sub(now))) + unit - 1).Truncate(unit)
	}
	if level < levelExtended {
		wait = min(wait, maxWait) // Hold makes further attempts
	}
	k.since, k.probeAt, k.firstLease = now, never, s.firstLease(k)
	if wait > 0 {
		k.probeAt = now.add(s.probeInterval(k.firstLease))
		s.silence.start(now)
	}
	due := now.add(wait + replyGrace)
	if exact && !k.immediate {
		due = due.add(time.Second) // the most that rounding to seconds would add
	}
	k.overdueAt = max(k.deadline, due)
	if k.immediate { // with Slots, the deadline is that of the whole wait
		k.overdueAt = min(k.overdueAt, now.add(immediateTimeout))
	}
	if s.checksByPing(k) {
		k.overdueAt = s.firstOverdue(k, now)
	}
	s.acquires[k.id] = k
	out = s.appendHello(out, k.holderName)
	switch {
	case exact:
		a := codec.Attempt{Owner: k.id, WaitMillis: uint32(wait / unit), Limit: k.limit, LeaseSeconds: k.firstLease, MixLimits: k.flags.mixLimits}
		if delayed {
			a.WaitedMillis, a.ClockMillis = uint32(min(now.sub(k.waitStart), maxLongWait)/unit), uint32(now.sub(0)/unit)
		}
		return codec.AppendAttempt(out, &a, k.key)
	case k.minLevel >= levelExtended || wait > maxWait:
		return codec.AppendAcquireWith(out, k.id, uint32(wait/unit), k.firstLease, k.limit, k.key)
	}
	return codec.AppendAcquire(out, k.id, uint8(wait/unit), k.firstLease, k.key)
}

// encodeRelease encodes a call that may be repeated: any but an acquire.
func (s *session) encodeRelease(k *call, now instant, out []byte) []byte {
	level := s.level.Load()
	k.since, k.pingedAt, k.overdueAt = now, 0, s.firstOverdue(k, now)
	s.addRelease(k)
	if k.renewal && level < levelOrdered && k.seq == nil { // this server lets it shorten the lease
		k.seq, _ = s.c.seqs.begin(holdID{k.id, k.key})
	}
	switch {
	case k.kind == kindCancel:
		return codec.AppendCancel(out, k.id, k.key)
	case k.kind == kindInspect:
		return codec.AppendInspect(out, k.id, k.key)
	case k.kind == kindExtend && level >= levelExtended:
		out = s.appendHello(out, k.holderName) // a server that has crashed learns the holder from it
		if k.renewal && level == levelOrdered {
			return codec.AppendRenew(out, k.id, k.seconds, k.limit, k.key)
		}
		return codec.AppendExtendWith(out, k.id, k.seconds, k.limit, k.keep, k.key)
	case k.kind == kindExtend:
		return codec.AppendExtend(out, k.id, k.seconds, k.key)
	case k.kind == kindCompensation:
		s.c.comp.noteSent(k)
	}
	return codec.AppendRelease(out, k.id, k.key)
}

// send writes one batch. When that fails it notes from where on not one byte
// can have left (§2.5); the reader then ends the session, once it has read what
// the server said before.
func (s *session) send(out []byte) bool {
	before := s.raw.written.Load()
	s.direct.unansweredBytes.Add(int64(len(out)))
	s.c.counts.writes.Add(1) // before a reply can come
	n, err := s.conn.Write(out)
	if err == nil && n == len(out) {
		return true
	}
	sentTo := min(max(n, 0), len(out))
	switch passed := s.raw.written.Load() - before; {
	case s.conn != s.raw && passed > 0:
		// Under TLS the transport's bytes are those of records, and n says
		// nothing of a record that left in part: all of it may have been sent.
		sentTo = len(out)
	case s.conn != s.raw:
		sentTo = 0
	}
	s.mu.Lock()
	s.failedBatch, s.unsentFrom, s.writeErr = s.batch, sentTo, brokenError(s.addr, err)
	s.mu.Unlock()
	time.AfterFunc(drainTimeout, func() { s.raw.Close() })
	return false
}
