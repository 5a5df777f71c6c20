package bench

import (
	"encoding/binary"
	"math"
	"math/rand/v2"
	"strings"

	"ticketing.example/codec"
)

const alphabet = "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-_"

// digitsFor is how many characters of the alphabet tell n keys apart.
func digitsFor(n int) int {
	digits := 1
	for room := len(alphabet); room < n; room *= len(alphabet) {
		digits++
	}
	return digits
}

// keyNames has the names of the keys: what is the same for all keys of a run and
// differs between runs, then the key's number in digits of the alphabet.
type keyNames struct {
	prefix []byte
	digits int
	count  uint32
}

func newKeyNames(n, size int, random *rand.Rand) *keyNames {
	k := &keyNames{digits: digitsFor(n), count: uint32(n)}
	var prefix strings.Builder
	if size-k.digits >= 14 { // room for a name that says where the key comes from
		prefix.WriteString("bench:")
	}
	for prefix.Len() < size-k.digits {
		prefix.WriteByte(alphabet[random.IntN(len(alphabet))])
	}
	k.prefix = []byte(prefix.String())
	return k
}

// appendKey appends the name of key i.
func (k *keyNames) appendKey(dst []byte, i uint32) []byte {
	dst = append(dst, k.prefix...)
	for d := k.digits - 1; d >= 0; d-- {
		dst = append(dst, alphabet[i>>(6*uint(d))&63])
	}
	return dst
}

// unknownKey is the number of every text that is no key of the run.
const unknownKey = math.MaxUint32

// number returns the key that text is the name of.
func (k *keyNames) number(text []byte) uint32 {
	prefix := len(k.prefix)
	if len(text) != prefix+k.digits || string(text[:prefix]) != string(k.prefix) {
		return unknownKey
	}
	i, allDigits := uint32(0), uint8(0)
	for _, letter := range text[prefix:] {
		digit := digitOf[letter]
		i, allDigits = i<<6|uint32(digit), allDigits|digit
	}
	if allDigits >= noDigit || i >= k.count {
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

// reply is a reply with the number of its key.
type reply struct {
	codec.Reply
	key uint32
}

// The bytes in front of the key: the op, a token and an owner, or one of them.
const (
	grantedHead = codec.MaxGranted - codec.MaxKey - 1
	answerHead  = grantedHead - 8
)

// parse is codec.ParseReply. Nearly all replies are about keys of the run, so
// their length is known and their key needs no other check.
func (k *keyNames) parse(b []byte, r *reply) (n int, err error) {
	end := answerHead + len(k.prefix) + k.digits
	if len(b) > end+8 {
		switch op := codec.Op(b[0]); op {
		case codec.OpGranted:
			end += 8
			r.key = k.number(b[grantedHead:end])
			r.Op, r.Token, r.Owner, r.Text = op, binary.BigEndian.Uint64(b[1:]), binary.BigEndian.Uint64(b[9:]), b[grantedHead:end]
			if r.key != unknownKey && b[end] == '\n' && r.Token != 0 {
				return end + 1, nil
			}
		case codec.OpReleased:
			r.key = k.number(b[answerHead:end])
			r.Op, r.Token, r.Owner, r.Text = op, binary.BigEndian.Uint64(b[1:]), 0, b[answerHead:end]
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
