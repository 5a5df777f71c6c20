package logbuffer

import (
	"fmt"
	"io"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

func TestStalledDestination(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, pipe := io.Pipe()
		w := New(pipe, 8)
		for _, line := range []string{"taken\n", "one\n", "over\n", "two\n", "\n"} {
			fmt.Fprint(w, line)
			synctest.Wait()
		}
		begun := time.Now()
		if w.Close(time.Second); time.Since(begun) != time.Second {
			t.Errorf("Close took %v", time.Since(begun))
		}
		go func() { w.Close(time.Hour); pipe.Close() }()
		if got, _ := io.ReadAll(r); string(got) != "taken\none\ntwo\n" || w.Dropped() != 2 {
			t.Errorf("wrote %q and dropped %d lines", got, w.Dropped())
		}
	})
}

func TestCloseFlushesInOrder(t *testing.T) {
	var got, want strings.Builder
	w := New(&got, 1<<20)
	for i := range 100 {
		fmt.Fprintln(io.MultiWriter(w, &want), i, strings.Repeat("x", i*atomicWriteSize/40))
	}
	if w.Close(time.Minute); got.String() != want.String() || w.Dropped() != 0 {
		t.Errorf("wrote %d of %d bytes and dropped %d lines", got.Len(), want.Len(), w.Dropped())
	}
}

func TestFailedWritesAreCounted(t *testing.T) {
	r, pipe := io.Pipe()
	r.Close()
	w := New(pipe, 100)
	fmt.Fprint(w, "one\ntwo\n")
	if w.Close(time.Minute); w.Dropped() != 2 {
		t.Errorf("dropped %d lines, want 2", w.Dropped())
	}
}
