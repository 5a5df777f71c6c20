package auth

import (
	"bytes"
	"encoding/binary"
	"errors"
	"slices"
	"unicode/utf16"
	"unicode/utf8"
)

const byteOrderMark = "\ufeff"

// DecodeText returns the contents of a credential file as UTF-8 without a byte order mark. It converts UTF-16 that
// has such a mark. Other bytes are left unchanged.
func DecodeText(file []byte) []byte {
	var order binary.ByteOrder
	switch {
	case len(file)%2 != 0 || !slices.Contains(file, 0): // raw bytes may begin like a mark
		return withoutMark(file)
	case bytes.HasPrefix(file, []byte{0xff, 0xfe}):
		order = binary.LittleEndian
	case bytes.HasPrefix(file, []byte{0xfe, 0xff}):
		order = binary.BigEndian
	default:
		return withoutMark(file)
	}
	units := make([]uint16, len(file)/2)
	for i := range units {
		units[i] = order.Uint16(file[2*i:])
	}
	return withoutMark([]byte(string(utf16.Decode(units))))
}

func withoutMark(text []byte) []byte { return bytes.TrimPrefix(text, []byte(byteOrderMark)) }

// ParseSecrets reads the contents of a secret file: one secret per line. It ignores blank
// lines, and comments, which start with '#'. The only line of a file is never a comment.
// Spaces are part of a secret; CRLF and a byte order mark are not. A file without a secret
// is an error. Errors never quote the file.
func ParseSecrets(file []byte) (*Secrets, error) {
	lines := linesOf(DecodeText(file))
	if len(lines) > 1 {
		lines = slices.DeleteFunc(lines, func(line []byte) bool { return bytes.TrimLeft(withoutMark(line), " \t")[0] == '#' })
		if len(lines) == 0 {
			return nil, errors.New("auth: no secret: every line starts with # and is a comment")
		}
	}
	s, err := NewSecrets(lines...)
	if err != nil {
		return nil, err
	}
	for i, secret := range s.all {
		if bare := withoutMark(secret); len(bare) < len(secret) { // joining two files leaves a mark on a later line
			s.aliases[i] = bare
		}
	}
	if marked := append([]byte(byteOrderMark), lines[0]...); bytes.HasPrefix(file, marked) { // for a caller that reads the file verbatim
		s.aliases[0] = marked
	}
	return s, nil
}

// linesOf returns the lines of text that are not blank.
func linesOf(text []byte) (lines [][]byte) {
	for line := range bytes.SplitSeq(text, []byte{'\n'}) {
		if len(bytes.Trim(withoutMark(line), " \t\r")) > 0 {
			lines = append(lines, bytes.TrimRight(line, "\r"))
		}
	}
	return lines
}

// IsSplitByChance reports whether a secret file has several lines and is not text. Random bytes may include a
// newline, and ParseSecrets would then take each part for a secret, however short.
func IsSplitByChance(file []byte) bool {
	text := DecodeText(file)
	return len(linesOf(text)) > 1 && (slices.Contains(text, 0) || !utf8.Valid(text))
}

// First returns the first secret, which is the one that a client uses, or nil if there is none.
func (s *Secrets) First() Secret {
	if s.Len() == 0 {
		return nil
	}
	return bytes.Clone(s.all[0])
}
