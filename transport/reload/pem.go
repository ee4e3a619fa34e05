package reload

import (
	"bytes"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"strings"
)

// Certificates returns the certificates in a file in PEM form, and what is wrong with the file. It may be
// gone, have no certificate, or have one that cannot be read.
func (f *File) Certificates() (all []*x509.Certificate, fault error) {
	if f.Err != nil {
		return nil, f.Fault(0, f.Err)
	}
	rest := f.Text
	for {
		line := 1 + bytes.Count(f.Text[:len(f.Text)-len(rest)], []byte("\n"))
		text := rest
		var block *pem.Block
		if block, rest = pem.Decode(text); block != nil {
			text = text[:len(text)-len(rest)]
		}
		if skipped := skippedLine(text, block != nil); skipped >= 0 {
			fault = errors.Join(fault, f.Fault(line+skipped, errSkipped))
		}
		if block == nil {
			break
		}
		if !strings.HasSuffix(block.Type, "CERTIFICATE") {
			continue // a key, for example
		}
		certificate, err := x509.ParseCertificate(block.Bytes)
		if err != nil {
			fault = errors.Join(fault, f.Fault(line, err))
			continue
		}
		all = append(all, certificate)
	}
	if all == nil && fault == nil {
		fault = f.Fault(0, errors.New("it has no certificate in PEM form"))
	}
	return all, fault
}

// errSkipped is the fault of a line that begins or ends something damaged.
var errSkipped = errors.New("the certificate or key here is ignored, because a character or a line of it is wrong")

// skippedLine returns the index of the first line that begins or ends a block, if pem.Decode has skipped one
// in text, else -1. It skips damaged blocks without an error. A found block is the last one in text.
func skippedLine(text []byte, found bool) int {
	first, lines := -1, 0
	for i, line := range bytes.Split(text, []byte("\n")) {
		if bytes.HasPrefix(line, []byte("-----BEGIN ")) || bytes.HasPrefix(line, []byte("-----END ")) {
			lines++
			if first < 0 {
				first = i
			}
		}
	}
	if found && lines == 2 {
		return -1
	}
	return first
}
