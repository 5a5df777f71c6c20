// Package keyfiles reads the files of secrets, certificates and keys, and follows a client certificate's renewals.
// The commands and the Go client both call it, so that they read a file alike.
// It must import no other module, because the Go client depends on it.
package keyfiles

import (
	"bytes"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"io"
	"os"
	"strings"
	"syscall"

	"ticketing.example/auth"
)

// MaxPEM is the size limit of a PEM file: about four times a system's CA bundle.
const MaxPEM = 1 << 20

// Read reads a regular file with a size limit in bytes. It opens the file without blocking, so that a
// named pipe without a writer cannot stall a reload. No error contains the path.
func Read(path string, most int) ([]byte, error) {
	data, err := readRegular(path, most)
	if failed, ok := errors.AsType[*os.PathError](err); ok {
		return nil, failed.Err
	}
	return data, err
}

func readRegular(path string, most int) ([]byte, error) {
	f, err := os.OpenFile(path, os.O_RDONLY|syscall.O_NONBLOCK, 0)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	info, err := f.Stat()
	if err != nil {
		return nil, err
	}
	if !info.Mode().IsRegular() {
		return nil, errors.New("not a regular file")
	}
	data, err := io.ReadAll(io.LimitReader(f, int64(most)+1))
	if err != nil {
		return nil, err
	}
	if len(data) > most {
		return nil, fmt.Errorf("larger than %d bytes", most)
	}
	return data, nil
}

// pemBoundaryFixer repairs files that were concatenated with byte order marks, or without final newlines.
var pemBoundaryFixer = strings.NewReplacer("\ufeff", "\n", "----------BEGIN", "-----\n-----BEGIN")

// CleanPEM normalizes a PEM file, because encoding/pem silently skips malformed blocks.
func CleanPEM(file []byte) []byte {
	return []byte(pemBoundaryFixer.Replace(string(auth.DecodeText(file))) + "\n")
}

// Certificates returns the intact certificates of a PEM file, in its order.
func Certificates(file []byte) (all []*x509.Certificate) {
	for block, rest := pem.Decode(CleanPEM(file)); block != nil; block, rest = pem.Decode(rest) {
		if cert, err := x509.ParseCertificate(block.Bytes); err == nil {
			all = append(all, cert)
		}
	}
	return all
}

// Pair parses the PEM files of a certificate chain and of its key.
func Pair(certFile, keyFile []byte) (tls.Certificate, error) {
	return tls.X509KeyPair(CleanPEM(certFile), CleanPEM(keyFile))
}

// CheckComplete fails unless pair has every certificate of its file, intact. crypto/tls skips a block that
// breaks off, and parses only the first.
func CheckComplete(pair *tls.Certificate, file []byte) error {
	intact := 0
	for _, block := range pair.Certificate {
		if _, err := x509.ParseCertificate(block); err == nil {
			intact++
		}
	}
	if bytes.Count(file, []byte("-----BEGIN CERTIFICATE-")) > intact {
		return errors.New("a certificate in it is incomplete or damaged")
	}
	return nil
}
