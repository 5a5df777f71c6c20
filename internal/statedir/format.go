package statedir

import (
	"bufio"
	"bytes"
	"encoding/hex"
	"errors"
	"fmt"
	"hash"
	"hash/crc32"
	"io"
	"iter"
	"math"
	"strconv"
	"time"

	"ticketing.example/codec"
	"ticketing.example/internal/replica"
)

// This file encodes and decodes the text file "state". The package comment shows its format.

const (
	headerPrefix = "ticketing state "

	// The versions of the format.
	oldestVersion   = "1" // has no line "hold", and is only read
	textVersion     = "2" // the file lists the locks
	databaseVersion = "3" // the locks are in the database; used while a server runs, and after a crash

	databaseHeader = headerPrefix + databaseVersion + "\n"

	// maxStateOverhead is the maximum size of an unpadded state without its lock lines.
	maxStateOverhead = int64(len(databaseHeader + "tokens 9223372036854775807\npause 4294967295\nend 01234567\n"))

	// bufferSize is also the maximum line length that a server reads.
	bufferSize = 64 << 10

	// linePadding is the maximum number of leading zeros in a line. The rest of bufferSize is room for the
	// largest key set and its terms.
	linePadding = bufferSize - 4<<10
)

func newChecksum() hash.Hash32 { return crc32.New(crc32.MakeTable(crc32.Castagnoli)) }

// encode writes a state. It adds up to padding bytes as leading zeros, so that the state can fill a file that
// reserves disk space (reserve.go). Keys contain neither spaces nor newlines, so they need no quoting.
func encode(out io.Writer, version string, p Plan, locks iter.Seq[Lock], padding int64) error {
	sum := newChecksum()
	size := bufferSize
	if locks == nil {
		size = 128
	}
	zeros := func() int {
		n := max(0, min(padding, linePadding))
		padding -= n
		return int(n)
	}
	w := bufio.NewWriterSize(io.MultiWriter(out, sum), size)
	line := appendNumber([]byte(headerPrefix+version+"\ntokens"), p.Tokens, zeros())
	line = appendNumber(append(line, "\npause"...), uint64(wholeSeconds(p.Pause)), zeros())
	line = append(line, '\n')
	_, _ = w.Write(line) // Flush returns the error
	if locks != nil {
		for l := range locks {
			line = appendLock(line[:0], &l, zeros())
			if _, err := w.Write(line); err != nil {
				return err
			}
		}
	}
	if err := w.Flush(); err != nil {
		return err
	}
	_, err := io.WriteString(out, checksumLine(sum))
	return err
}

// measure returns the size of a state without padding, and how much padding it can carry.
func measure(p Plan, locks iter.Seq[Lock]) (size, padding int64) {
	var c counter
	_ = encode(&c, textVersion, p, locks, 0)    // a counter never fails
	return c.bytes, (c.lines - 2) * linePadding // the first and the last line carry none
}

type counter struct{ bytes, lines int64 }

func (c *counter) Write(b []byte) (int, error) {
	c.bytes += int64(len(b))
	c.lines += int64(bytes.Count(b, []byte{'\n'}))
	return len(b), nil
}

// appendNumber appends a space, and a number with leading zeros.
func appendNumber(line []byte, n uint64, zeros int) []byte {
	line = append(line, ' ')
	for range zeros {
		line = append(line, '0')
	}
	return strconv.AppendUint(line, n, 10)
}

// isExtended reports whether the lock needs a line "hold". A space in Key marks a key set.
func (l *Lock) isExtended() bool {
	return l.Terms != replica.Terms{} || bytes.IndexByte(l.Key, ' ') >= 0
}

func appendLock(line []byte, l *Lock, zeros int) []byte {
	if l.isExtended() {
		var terms [128]byte
		line = hex.AppendEncode(append(line, "hold "...), replica.AppendTerms(terms[:0], &l.Terms))
	} else {
		line = append(line, "lock"...)
	}
	line = appendNumber(appendNumber(line, l.Token, zeros), uint64(l.Lease), 0)
	return append(append(append(line, ' '), l.Key...), '\n')
}

func checksumLine(sum hash.Hash32) string {
	return fmt.Sprintf("end %08x\n", sum.Sum32())
}

type reader struct {
	in  *bufio.Reader
	sum hash.Hash32 // covers the lines that next has returned
}

// next returns the next line without its newline, valid until the next call. At the checksum line, it
// verifies the checksum and returns io.EOF.
func (r *reader) next() ([]byte, error) {
	line, err := r.in.ReadSlice('\n')
	if err == io.EOF || errors.Is(err, bufio.ErrBufferFull) {
		return nil, errDamaged
	}
	if err != nil {
		return nil, err
	}
	if bytes.HasPrefix(line, []byte("end ")) {
		matches := string(line) == checksumLine(r.sum)
		_, err := r.in.Peek(1)
		if err != nil && err != io.EOF {
			return nil, err
		}
		if err == nil || !matches {
			return nil, errDamaged
		}
		return nil, io.EOF
	}
	r.sum.Write(line)
	return line[:len(line)-1], nil
}

// number parses the next line as "name N", where N must be at most limit.
func (r *reader) number(name string, limit uint64) (uint64, error) {
	line, err := r.next()
	if err != nil && err != io.EOF {
		return 0, err
	}
	digits, ok := bytes.CutPrefix(line, []byte(name+" "))
	n, err := strconv.ParseUint(string(digits), 10, 64)
	if !ok || err != nil || n > limit {
		return 0, errDamaged
	}
	return n, nil
}

// decode parses a state and calls restore for each lock. The checksum is verified only at the end.
func decode(in io.Reader, restore func(Lock)) (p Plan, err error) {
	r := reader{bufio.NewReaderSize(in, bufferSize), newChecksum()}
	first, err := r.next()
	if err != nil && err != errDamaged && err != io.EOF {
		return p, err
	}
	switch written, ok := bytes.CutPrefix(first, []byte(headerPrefix)); {
	case !ok:
		return p, errForeign
	case string(written) != oldestVersion && string(written) != textVersion && string(written) != databaseVersion:
		return p, &versionError{string(written)}
	}
	if p.Tokens, err = r.number("tokens", math.MaxInt64); err != nil {
		return p, err
	}
	seconds, err := r.number("pause", math.MaxUint32)
	if err != nil {
		return p, err
	}
	p.Pause = time.Duration(seconds) * time.Second
	var parser replica.Parser
	for {
		line, err := r.next()
		if err == io.EOF {
			return p, nil
		}
		if err != nil {
			return p, err
		}
		l, ok := parseLock(&parser, line)
		if !ok || l.Token > p.Tokens {
			return p, errDamaged
		}
		restore(l)
	}
}

// parseLock parses "lock TOKEN LEASE KEY" or "hold HEXTERMS TOKEN LEASE KEYS". CutKey splits at a space.
func parseLock(parser *replica.Parser, line []byte) (l Lock, ok bool) {
	kind, rest := codec.CutKey(line)
	switch string(kind) {
	case "lock":
	case "hold":
		var digits []byte
		digits, rest = codec.CutKey(rest)
		terms, err := hex.AppendDecode(make([]byte, 0, 128), digits)
		if err != nil {
			return l, false
		}
		l.Terms, terms, ok = parser.Terms(terms)
		if !ok || len(terms) != 0 {
			return l, false
		}
	default:
		return l, false
	}
	tokenText, rest := codec.CutKey(rest)
	token, err := strconv.ParseUint(string(tokenText), 10, 64)
	if err != nil || token == 0 {
		return l, false
	}
	leaseText, keys := codec.CutKey(rest)
	seconds, err := strconv.ParseUint(string(leaseText), 10, 32)
	if err != nil || seconds == 0 {
		return l, false
	}
	l.Key = keys
	l.Token = token
	l.Lease = uint32(seconds)
	return l, l.Allow(keys)
}
