package logbuffer

import (
	"context"
	"io"
	"strings"
	"testing"
	"time"
)

func TestReserveAndFlush(t *testing.T) {
	r, pipe := io.Pipe()
	w := New(pipe, 2)
	w.Write([]byte("0\n"))
	r.Read(make([]byte, 1)) // the destination stalls within this line
	for range reserveFactor + 1 {
		w.WriteReserved([]byte("r\n"))
	}
	w.Write([]byte("1\n"))
	w.Write([]byte("2\n"))
	impatient, cancel := context.WithTimeout(t.Context(), time.Millisecond)
	defer cancel()
	w.Flush(impatient)

	go func() {
		w.Flush(t.Context())
		pipe.Close()
	}()
	got, _ := io.ReadAll(r)
	if want := "\n" + strings.Repeat("r\n", reserveFactor) + "1\n"; string(got) != want || w.Dropped() != 2 {
		t.Errorf("got %q and dropped %d, want %q and 2", got, w.Dropped(), want)
	}
	w.Close(time.Minute)
}
