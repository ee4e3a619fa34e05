package transport

import (
	"cmp"
	"crypto/ed25519"
	"crypto/pbkdf2"
	"crypto/rand"
	"crypto/sha512"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"errors"
	"fmt"
	"math/big"
	"runtime"
	"slices"
	"strings"
	"sync"
	"weak"

	"pipelinedht/transport/reload"
)

const (
	// minSecretLen is the minimum length of a secret. Short ones that people make up are easy to guess.
	minSecretLen = 16
	// pbkdf2Rounds makes one key derivation, and so one guess, take about 0.1 s.
	pbkdf2Rounds = 210_000
)

var errShortSecret = fmt.Errorf("a secret needs at least %d bytes: make one with \"openssl rand -hex 16\", "+
	"and give the same to all nodes", minSecretLen)

var errTruncatedSecret = errors.New("the line is only the beginning of a former secret, so that secret still counts: " +
	"complete the line, or end it with a newline")

// secretFile parses the successive versions of one file of secrets. It guards against a reload in mid-write: the
// prefix of a secret would be accepted as a weaker secret, and would cut the node off from its peers.
//
// The last line needs no newline, so truncation is detected only in a secret that the file had before.
type secretFile struct {
	current []string // the secrets in use
}

// parse is a reload.Parser.
func (s *secretFile) parse(files []reload.File, prev **nodeKeys) (*nodeKeys, error) {
	file := files[0]
	lines := strings.Split(string(file.Text), "\n")
	last := strings.TrimSpace(lines[len(lines)-1]) // empty if the file ends with a newline
	var truncated error
	if last != "" && !slices.Contains(s.current, last) {
		if i := slices.IndexFunc(s.current, func(secret string) bool { return strings.HasPrefix(secret, last) }); i >= 0 {
			lines[len(lines)-1] = s.current[i]
			file.Text, truncated = []byte(strings.Join(lines, "\n")), file.WrapError(len(lines), errTruncatedSecret)
		}
	}
	keys, err := parseSecrets([]reload.File{file}, prev)
	if prev == nil || keys != *prev { // otherwise the file has no usable secret, and the current ones stay
		s.current = nil
		for _, line := range lines {
			s.current = append(s.current, strings.TrimSpace(line))
		}
	}
	return keys, errors.Join(truncated, err)
}

// parseSecrets derives the keys from a file with one secret on each line. It reports and skips invalid lines. If no
// valid one is left, the previous secrets stay: a node without any would be cut off from all others, and nobody
// removes a secret without replacing it.
func parseSecrets(files []reload.File, prev **nodeKeys) (*nodeKeys, error) {
	var certificates []*tls.Certificate
	var errs []error
	lineNo := 0
	// Releases up to 329308d treat a byte-order mark as part of the secret, and UTF-16 as plain bytes. So a node still
	// presents the key of its secret as written, which they expect. It accepts the key with and without the mark.
	var secrets []string
	for line := range strings.Lines(files[0].Mark + string(files[0].Text)) {
		lineNo++
		secret := strings.TrimSpace(line)
		if secret == "" || secret == byteOrderMark {
			continue
		}
		certificate, err := certificateOf(secret)
		if err != nil {
			errs = append(errs, files[0].WrapError(lineNo, cmp.Or(files[0].Err, err)))
			continue
		}
		certificates, secrets = append(certificates, certificate), append(secrets, secret)
	}
	if certificates == nil {
		if errs == nil {
			errs = append(errs, files[0].WrapError(0, cmp.Or(files[0].Err, errShortSecret)))
		}
		if prev == nil {
			return nil, errors.Join(errs...)
		}
		return *prev, errors.Join(errs...)
	}
	variants := sync.OnceValue(func() []*tls.Certificate { return bomVariants(secrets) }) // slow, and rarely needed
	return &nodeKeys{own: *certificates[0], verify: func(chain []*x509.Certificate) error {
		key, _ := chain[0].PublicKey.(ed25519.PublicKey)
		hasKey := func(c *tls.Certificate) bool { return c.Leaf.PublicKey.(ed25519.PublicKey).Equal(key) }
		if slices.ContainsFunc(certificates, hasKey) || slices.ContainsFunc(variants(), hasKey) {
			return nil
		}
		return errors.New("it has another secret")
	}}, errors.Join(errs...)
}

// byteOrderMark is what some editors write at the start of a file.
const byteOrderMark = "\uFEFF"

// bomVariants returns the certificate of each secret without its byte-order mark, or with one if it has none.
func bomVariants(secrets []string) (certificates []*tls.Certificate) {
	for _, secret := range secrets {
		variant, isMarked := strings.CutPrefix(secret, byteOrderMark)
		if !isMarked {
			variant = byteOrderMark + secret
		}
		if certificate, err := certificateOf(strings.TrimSpace(variant)); err == nil { // else it is too short without the mark
			certificates = append(certificates, certificate)
		}
	}
	return certificates
}

// certificatesInUse maps each secret that this process uses to a weak.Pointer to its certificate. So a reload derives
// only new secrets, and nodes in one process share the work. A revoked secret goes with the next garbage collection.
var certificatesInUse sync.Map

// certificateOf is deriveCertificate, unless the secret is in use already.
func certificateOf(secret string) (*tls.Certificate, error) {
	if entry, ok := certificatesInUse.Load(secret); ok {
		inUse := entry.(weak.Pointer[tls.Certificate]).Value()
		if inUse != nil {
			return inUse, nil
		}
	}
	certificate, err := deriveCertificate(secret)
	if err != nil {
		return nil, err
	}
	secret = strings.Clone(secret) // or it would keep the other lines of its file in memory
	entry := weak.Make(&certificate)
	certificatesInUse.Store(secret, entry)
	runtime.AddCleanup(&certificate, func(secret string) { certificatesInUse.CompareAndDelete(secret, entry) }, secret)
	return &certificate, nil
}

// deriveCertificate returns the self-signed certificate of a secret. Only its key matters.
func deriveCertificate(secret string) (tls.Certificate, error) {
	if len(secret) < minSecretLen {
		return tls.Certificate{}, errShortSecret
	}
	seed, err := pbkdf2.Key(sha512.New, secret, []byte(nodeProtocol), pbkdf2Rounds, ed25519.SeedSize)
	if err != nil {
		return tls.Certificate{}, err
	}
	key := ed25519.NewKeyFromSeed(seed)
	template := &x509.Certificate{SerialNumber: big.NewInt(1), Subject: pkix.Name{CommonName: nodeProtocol}}
	der, err := x509.CreateCertificate(rand.Reader, template, template, key.Public(), key)
	if err != nil {
		return tls.Certificate{}, err
	}
	leaf, err := x509.ParseCertificate(der)
	return tls.Certificate{Certificate: [][]byte{der}, PrivateKey: key, Leaf: leaf}, err
}
