package transport

import (
	"bytes"
	"cmp"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"slices"
	"time"

	"pipelinedht/transport/reload"
)

// trustStore holds a node's own certificate, and the certificate authorities (CAs) of nodes and of clients.
//
// A client's certificate must never authenticate a node, however the two kinds of CA are related:
//
//	company -> nodes                   ca.crt has "company". A client could present the intermediate
//	        -> clients -> web          "clients", which chains to "company", and would pass for a node
//
// The files do not reveal every such case: the nodes' CA may cross-sign the clients' CA later, and only the clients
// have that certificate. So the key decides. A chain to a node CA is rejected if it contains the key of a client CA.
type trustStore struct {
	own                tls.Certificate // the node's certificate, with its intermediates
	nodeCAs, clientCAs []*x509.Certificate
}

var (
	errClientCertificate = errors.New("the certificate was issued by a client CA, so it cannot identify a node")
	errSharedCA          = errors.New("the client CA file contains the nodes' CA, or an intermediate CA below it, " +
		"so any client could act as a node: give clients a CA of their own")
)

// verify returns nil if the first certificate is a node's. Intermediates may follow it.
func (a *trustStore) verify(certificates []*x509.Certificate) error {
	_, err := a.nodeChains(certificates, time.Now())
	return err
}

// nodeChains returns the chains from the first certificate to a node CA that are valid at a time, and contain no key of a
// client CA. It fails if there is none.
func (a *trustStore) nodeChains(certificates []*x509.Certificate, at time.Time) ([][]*x509.Certificate, error) {
	roots, intermediates := x509.NewCertPool(), x509.NewCertPool()
	for _, authority := range a.nodeCAs {
		roots.AddCert(authority)
	}
	for _, certificate := range certificates[1:] {
		intermediates.AddCert(certificate)
	}

	chains, err := certificates[0].Verify(x509.VerifyOptions{
		Roots: roots, Intermediates: intermediates, KeyUsages: []x509.ExtKeyUsage{x509.ExtKeyUsageAny}, CurrentTime: at,
	})
	if err != nil {
		return nil, err
	}

	chains = slices.DeleteFunc(chains, func(chain []*x509.Certificate) bool {
		return slices.ContainsFunc(chain, func(c *x509.Certificate) bool { return containsKey(a.clientCAs, c) })
	})
	if len(chains) == 0 {
		return nil, errClientCertificate
	}
	return chains, nil
}

// ownChains returns the chains from this node's own certificate to a node CA that are valid at the given time. An error
// means that nodes with the same CAs would reject the certificate.
func (a *trustStore) ownChains(at time.Time) ([][]*x509.Certificate, error) {
	certificates, err := x509.ParseCertificates(slices.Concat(a.own.Certificate...))
	if err != nil || certificates == nil {
		return nil, cmp.Or(err, errors.New("no certificate was found"))
	}
	return a.nodeChains(certificates, at)
}

// caExpiry returns the time when the last valid chain becomes invalid because one of its CAs expires. A node needs only
// one valid chain.
func caExpiry(chains [][]*x509.Certificate) time.Time {
	var latest time.Time
	for _, chain := range chains {
		end := chain[len(chain)-1].NotAfter // a self-signed certificate is its own CA
		for _, authority := range chain[1:] {
			if authority.NotAfter.Before(end) {
				end = authority.NotAfter
			}
		}

		if end.After(latest) {
			latest = end
		}
	}
	return latest
}

// containsKey reports whether one of the certificates has c's public key. All else may change in a renewal.
func containsKey(certificates []*x509.Certificate, c *x509.Certificate) bool {
	return slices.ContainsFunc(certificates, func(other *x509.Certificate) bool {
		return bytes.Equal(other.RawSubjectPublicKeyInfo, c.RawSubjectPublicKeyInfo)
	})
}

// clientCAChainsToNodeCA reports whether a client CA is a node CA, or is signed by one, directly or through
// intermediates that are known here. Expired certificates count too, because they get renewed.
func (a *trustStore) clientCAChainsToNodeCA() bool {
	own, _ := x509.ParseCertificates(slices.Concat(a.own.Certificate...))
	known := slices.Concat(a.clientCAs, own)
	below := slices.Clone(a.nodeCAs) // the node CAs, and all that chains to them
	for i := 0; i < len(below); i++ {
		if containsKey(a.clientCAs, below[i]) {
			return true
		}
		for _, c := range known {
			if !containsKey(below, c) && c.CheckSignatureFrom(below[i]) == nil {
				below = append(below, c)
			}
		}
	}
	return false
}

// Indexes into the files passed to parseCertDir.
const (
	ownCertFile = iota
	ownKeyFile
	nodeCAFile
	clientCAFile // optional
)

// parseCertDir is the reload.Parser for tls.crt, tls.key, ca.crt and the optional file of client CAs.
//
// On a reload, the valid files take effect despite an error in another file, as long as other nodes would still accept
// this node. The previous certificate, and the previous CAs that it needs, stay in use until there is a valid
// replacement. If the node's own CA is added to the client CAs, node and client certificates become indistinguishable.
// Nodes then keep authenticating as before, and IsNodes is used to reject those clients.
func parseCertDir(files []reload.File, prev **nodeKeys) (*nodeKeys, error) {
	now := time.Now()
	next, fileErr := readTrustStore(files, prev == nil)
	if fileErr == nil {
		if _, err := next.ownChains(now); err != nil {
			fileErr = files[ownCertFile].WrapError(0, fmt.Errorf("no other node would accept this certificate: %w", err))
		}
	}
	if next.clientCAChainsToNodeCA() {
		fileErr = files[clientCAFile].WrapError(0, errSharedCA)
	}
	if prev == nil {
		return &nodeKeys{own: next.own, verify: next.verify, trust: next, validAt: now}, fileErr
	}

	old := (*prev).trust
	if next.nodeCAs == nil {
		next.nodeCAs = old.nodeCAs
	}
	if next.clientCAs == nil {
		next.clientCAs = old.clientCAs
	}

	for _, a := range []*trustStore{
		next, {old.own, next.nodeCAs, next.clientCAs}, {next.own, next.nodeCAs, old.clientCAs}, {old.own, next.nodeCAs, old.clientCAs},
	} {
		if _, err := a.ownChains(now); err == nil {
			return &nodeKeys{own: a.own, verify: a.verify, trust: a, validAt: now}, fileErr
		}
	}
	return *prev, fileErr
}

// readTrustStore returns the usable content of the files, and what is wrong with them. At startup ca.crt may include
// certificates that Go cannot parse, as system bundles do.
func readTrustStore(files []reload.File, atStartup bool) (*trustStore, error) {
	a := new(trustStore)
	var fileErr, err error
	cert, key := &files[ownCertFile], &files[ownKeyFile]
	if a.own, fileErr = tls.X509KeyPair(cert.Text, key.Text); fileErr != nil {
		fileErr = cert.WrapError(0, fmt.Errorf("tls.crt and tls.key: %w", cmp.Or(cert.Err, key.Err, fileErr)))
		fileErr = cmp.Or(key.EncryptedKeyError(), fileErr)
	}

	a.nodeCAs, err = files[nodeCAFile].Certificates()
	if !atStartup || a.nodeCAs == nil {
		fileErr = errors.Join(fileErr, err)
	}

	if len(files) > clientCAFile {
		a.clientCAs, _ = files[clientCAFile].Certificates() // the server for clients reports errors in this file
	}
	return a, fileErr
}

// IsNodes reports whether authority is one of the CAs in the chain of this node's own certificate. Such a CA issues
// node certificates, so it must not be trusted for clients.
func (c *Credentials) IsNodes(authority *x509.Certificate) bool {
	if c == nil || c.cfg.CertDir == "" {
		return false
	}
	chains, err := c.keys.Current().trust.ownChains(time.Now())
	return err == nil && containsKey(chains[0], authority)
}
