package bench

import (
	"encoding/binary"
	"math"
	"math/rand/v2"
	"strings"

	"ticketing.example/codec"
)

const alphabet = "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-_"

// digitsFor returns the number of base-64 digits needed to number n keys.
func digitsFor(n int) int {
	digits := 1
	for room := len(alphabet); room < n; room *= len(alphabet) {
		digits++
	}
	return digits
}

// keyNames converts between key numbers and key names. A name is a prefix that is random per run, followed by
// the key's number in base 64.
type keyNames struct {
	prefix []byte
	digits int
	count  uint32
}

func newKeyNames(n, size int, random *rand.Rand) *keyNames {
	k := &keyNames{digits: digitsFor(n), count: uint32(n)}
	var prefix strings.Builder
	if size-k.digits >= 14 { // the label leaves at least 8 random characters
		prefix.WriteString("bench:")
	}
	for prefix.Len() < size-k.digits {
		prefix.WriteByte(alphabet[random.IntN(len(alphabet))])
	}
	k.prefix = []byte(prefix.String())
	return k
}

func (k *keyNames) appendKey(dst []byte, i uint32) []byte {
	dst = append(dst, k.prefix...)
	for d := k.digits - 1; d >= 0; d-- {
		dst = append(dst, alphabet[i>>(6*uint(d))&63])
	}
	return dst
}

// unknownKey is the number of any name that is not a key of this run.
const unknownKey = math.MaxUint32

// number returns the number of the key named text, or unknownKey.
func (k *keyNames) number(text []byte) uint32 {
	prefix := len(k.prefix)
	if len(text) != prefix+k.digits || string(text[:prefix]) != string(k.prefix) {
		return unknownKey
	}
	i, digitBits := uint32(0), uint8(0)
	for _, letter := range text[prefix:] {
		digit := digitOf[letter]
		i, digitBits = i<<6|uint32(digit), digitBits|digit
	}
	if digitBits >= noDigit || i >= k.count { // any invalid byte sets noDigit's bit in digitBits
		return unknownKey
	}
	return i
}

// noDigit is the value of bytes that are not in the alphabet.
const noDigit = 64

var digitOf = func() (values [256]uint8) {
	for i := range values {
		values[i] = noDigit
	}
	for i := range alphabet {
		values[alphabet[i]] = uint8(i)
	}
	return values
}()

func (k *keyNames) name(i uint32) string { return string(k.appendKey(nil, i)) }

// Header sizes of replies. A grant has op, token(8) and owner(8); the others have only one of the two numbers.
const (
	grantedHead = codec.MaxGranted - codec.MaxKey - 1
	answerHead  = grantedHead - 8
)

// parse is codec.ParseReply with a fast path. Nearly all replies are grants or releases of this run's keys, so
// their length is known and the key needs no other validation.
func (k *keyNames) parse(b []byte, r *reply) (n int, err error) {
	end := answerHead + len(k.prefix) + k.digits
	if len(b) > end+8 { // long enough for a grant
		switch op := codec.Op(b[0]); op {
		case codec.OpGranted:
			end += 8
			r.key = k.number(b[grantedHead:end])
			r.Op = op
			r.Token = binary.BigEndian.Uint64(b[1:])
			r.Owner = binary.BigEndian.Uint64(b[9:])
			r.Text = b[grantedHead:end]
			if r.key != unknownKey && b[end] == '\n' && r.Token != 0 {
				return end + 1, nil
			}
		case codec.OpReleased:
			r.key = k.number(b[answerHead:end])
			r.Op = op
			r.Token = binary.BigEndian.Uint64(b[1:])
			r.Owner = 0
			r.Text = b[answerHead:end]
			if r.key != unknownKey && b[end] == '\n' {
				return end + 1, nil
			}
		}
	}
	n, err = codec.ParseReply(b, &r.Reply)
	if n > 0 {
		r.key = k.number(r.Text)
	}
	return n, err
}
