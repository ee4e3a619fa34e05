package reload

import (
	"bytes"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"strings"
)

// Certificates returns the valid certificates in a PEM file. The error says that the file is gone, has no certificate,
// or has one that cannot be parsed.
func (f *File) Certificates() (certificates []*x509.Certificate, errs error) {
	if f.Err != nil {
		return nil, f.WrapError(0, f.Err)
	}

	rest := f.Text
	for {
		line := 1 + bytes.Count(f.Text[:len(f.Text)-len(rest)], []byte("\n"))
		text := rest
		var block *pem.Block
		block, rest = pem.Decode(text)
		if block != nil {
			text = text[:len(text)-len(rest)]
		}

		if skipped := skippedLine(text, block != nil); skipped >= 0 {
			errs = errors.Join(errs, f.WrapError(line+skipped, errCorruptBlock))
		}
		if block == nil {
			break
		}

		if !strings.HasSuffix(block.Type, "CERTIFICATE") {
			continue // a key, for example
		}
		certificate, err := x509.ParseCertificate(block.Bytes)
		if err != nil {
			errs = errors.Join(errs, f.WrapError(line, err))
			continue
		}
		certificates = append(certificates, certificate)
	}

	if certificates == nil && errs == nil {
		errs = f.WrapError(0, errors.New("it has no certificate in PEM form"))
	}
	return certificates, errs
}

// EncryptedKeyError returns an error if the file has an encrypted private key, and otherwise nil. crypto/tls would only
// say that it cannot parse the key.
func (f *File) EncryptedKeyError() error {
	if !bytes.Contains(f.Text, []byte("ENCRYPTED")) { // in the type of a PKCS #8 block, or in a header of an older one
		return nil
	}
	return f.WrapError(0, errors.New("the private key is encrypted, which is not supported: openssl pkey -in FILE -out NEW_FILE decrypts it"))
}

// errCorruptBlock reports a PEM block that pem.Decode has skipped.
var errCorruptBlock = errors.New("the certificate or key here is ignored, because its PEM encoding is invalid")

// skippedLine detects a corrupt block in text, which pem.Decode skips without an error. It returns the index of the
// first BEGIN or END line, or -1 if no block was skipped. found says that text ends with a decoded block.
func skippedLine(text []byte, found bool) int {
	first := -1
	lines := 0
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
