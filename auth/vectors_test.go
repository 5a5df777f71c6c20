package auth

import (
	"crypto/sha256"
	"strings"
	"testing"
)

// This file has the reference for the client's answer (§8.2), from which the other tests take their correct
// digests. It shares only SHA-256 with the code under test.

// refDigest returns SHA-256(secret + nonce) in base64url.
func refDigest(secret []byte, nonce string) string {
	sum := sha256.Sum256([]byte(string(secret) + nonce))
	return refBase64(sum[:])
}

// refAlphabet is that of base64url: RFC 4648, table 2.
const refAlphabet = "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-_"

// refBase64 encodes raw as one character per 6 bits, without padding.
func refBase64(raw []byte) string {
	var text strings.Builder
	bits, pending := 0, 0 // the lowest `pending` bits are not encoded yet
	for _, c := range raw {
		bits = bits<<8 | int(c)
		pending += 8
		for pending >= 6 {
			pending -= 6
			text.WriteByte(refAlphabet[bits>>pending&63])
		}
	}
	if pending > 0 {
		text.WriteByte(refAlphabet[bits<<(6-pending)&63])
	}
	return text.String()
}

// digestVectors were computed with openssl:
//
//	printf %b%s SECRET NONCE | openssl dgst -sha256 -binary | basenc --base64url | tr -d =
var digestVectors = []struct{ secret, nonce, digest string }{
	{"", "no_nonce", "AwDTxkb9Nyb_cbFrNv5DYUTXcPpV1q1cnonyWs-iGrI"},
	{"secret", "AAAAAAAA", "LjylxOKjdXNFC7ev6iIHLSGEmJy7zPQVMbGnvotsQ8s"},
	{"k", "-_-_-_-_", "cY1za2x3MYz5jRlDQKVW40xCRhDAuACRCBUsEeGF2Bk"},
	{"\x00\xff\r \t", "09azAZ-_", "cW_JoA-mjEWmVqINa5QzgpXbyuMG0X18mwflY4QwQjs"},
	{strings.Repeat("s", 64), "abcdefgh", "6VjaVLJypMaSQei7Ag-qmZR87KorTxxZre9RhiVaFUc"},
	{strings.Repeat("s", 65), "abcdefgh", "q5pYBwO9eEEtIRlnx--TX8uiMsqdXCVKqTR16kcC7JA"},
	{"ключ", "Zm9vYmFy", "EMe_SNr54rgoQefeaxeV7CptPo3THzAdl90FNdbux_c"},
}

// The reference and AppendResponse both compute the digests that openssl does.
func TestDigest(t *testing.T) {
	for _, v := range digestVectors {
		if got := refDigest([]byte(v.secret), v.nonce); got != v.digest {
			t.Errorf("secret %q, nonce %q: the reference's digest is %s, want %s", v.secret, v.nonce, got, v.digest)
		}
		nonce := [NonceSize]byte([]byte(v.nonce))
		got := string(AppendResponse([]byte("old"), []byte(v.secret), nonce))
		if want := "old" + v.digest + "\n"; got != want {
			t.Errorf("secret %q, nonce %q: AppendResponse returns %q, want %q", v.secret, v.nonce, got, want)
		}
	}
}
