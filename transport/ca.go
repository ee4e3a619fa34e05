package transport

import (
	"bytes"
	"cmp"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"slices"

	"pipelinedht/transport/reload"
)

// trustStore sign the certificates of nodes, and the certificates of clients.
//
// A client's certificate must never count as a node's, however the two kinds of authorities are related:
//
//	company -> nodes                   ca.crt has "company". So a client could show the certificate
//	        -> clients -> web          of "clients", which leads to "company", and would count as a node
//
// The files do not show every such case. The authority of the nodes may have signed the clients' authority
// later, and only the clients have that certificate. So the key decides. A certificate is not a node's if its
// way to an authority of the nodes leads over a key of the clients' authorities.
type trustStore struct {
	own                tls.Certificate // this node's, and the ones between it and its authority
	nodeCAs, clientCAs []*x509.Certificate
}

var (
	errClientCertificate = errors.New("it is the certificate of a client")
	errSharedCA          = errors.New("it has the nodes' CA, or an intermediate CA below it, so any client could act as a node: give clients a CA " +
		"of their own")
)

// verify returns nil if the first certificate is a node's. The ones between it and its authority may follow.
func (a *trustStore) verify(certificates []*x509.Certificate) error {
	_, err := a.nodeChain(certificates)
	return err
}

// nodeChain returns the certificates that lead from a node's certificate to one of the nodes' authorities.
func (a *trustStore) nodeChain(certificates []*x509.Certificate) ([]*x509.Certificate, error) {
	roots, intermediates := x509.NewCertPool(), x509.NewCertPool()
	for _, authority := range a.nodeCAs {
		roots.AddCert(authority)
	}
	for _, certificate := range certificates[1:] {
		intermediates.AddCert(certificate)
	}
	chains, err := certificates[0].Verify(x509.VerifyOptions{
		Roots: roots, Intermediates: intermediates, KeyUsages: []x509.ExtKeyUsage{x509.ExtKeyUsageAny},
	})
	if err != nil {
		return nil, err
	}
	for _, chain := range chains {
		if !slices.ContainsFunc(chain, func(c *x509.Certificate) bool { return containsKey(a.clientCAs, c) }) {
			return chain, nil
		}
	}
	return nil, errClientCertificate
}

// ownChain is vouch for this node's own certificate. An error means that other nodes with the same
// authorities would not accept it.
func (a *trustStore) ownChain() ([]*x509.Certificate, error) {
	certificates, err := x509.ParseCertificates(slices.Concat(a.own.Certificate...))
	if err != nil || certificates == nil {
		return nil, cmp.Or(err, errors.New("there is none"))
	}
	return a.nodeChain(certificates)
}

// containsKey reports whether one of these has the same key as c. All else may change when one is renewed.
func containsKey(certificates []*x509.Certificate, c *x509.Certificate) bool {
	return slices.ContainsFunc(certificates, func(other *x509.Certificate) bool {
		return bytes.Equal(other.RawSubjectPublicKeyInfo, c.RawSubjectPublicKeyInfo)
	})
}

// clientCAChainsToNodeCA reports whether the nodes' authorities vouch for one of the clients', directly or over others
// that are known here. Expired certificates count too, because they are renewed.
func (a *trustStore) clientCAChainsToNodeCA() bool {
	own, _ := x509.ParseCertificates(slices.Concat(a.own.Certificate...))
	known := slices.Concat(a.clientCAs, own)
	below := slices.Clone(a.nodeCAs) // the nodes' authorities, and what they vouch for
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

// parseCertDir returns the keys from a certificate, its private key and the authorities of nodes, and also
// of clients if they have some.
//
// Later, a fault in one of the files does not stop the good parts of the others from counting, as long as
// other nodes would accept this one. The node's former certificate stays until there is a good one, and so do
// former authorities that it needs. If the node's own authority also becomes one of clients, the certificates
// of nodes and clients cannot be told apart. Then the nodes go on as before, and IsNodes keeps clients out.
func parseCertDir(files []reload.File, prev **nodeKeys) (*nodeKeys, error) {
	next, problem := readTrustStore(files, prev == nil)
	if problem == nil {
		if _, err := next.ownChain(); err != nil {
			problem = files[0].Fault(0, fmt.Errorf("no other node would accept it: %w", err))
		}
	}
	if next.clientCAChainsToNodeCA() {
		problem = files[3].Fault(0, errSharedCA)
	}
	if prev == nil {
		return &nodeKeys{next.own, next.verify, next}, problem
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
		if _, err := a.ownChain(); err == nil {
			return &nodeKeys{a.own, a.verify, a}, problem
		}
	}
	return *prev, problem
}

// readTrustStore returns the usable content of the files, and what is wrong with them. At the start ca.crt
// may have certificates that Go cannot read, as a system's bundles do.
func readTrustStore(files []reload.File, atStartup bool) (*trustStore, error) {
	a := new(trustStore)
	var problem, err error
	if a.own, problem = tls.X509KeyPair(files[0].Text, files[1].Text); problem != nil {
		problem = files[0].Fault(0, fmt.Errorf("tls.crt and tls.key: %w", cmp.Or(files[0].Err, files[1].Err, problem)))
	}
	if a.nodeCAs, err = files[2].Certificates(); !atStartup || a.nodeCAs == nil {
		problem = errors.Join(problem, err)
	}
	if len(files) > 3 {
		a.clientCAs, _ = files[3].Certificates() // the part that serves the clients reports what is wrong there
	}
	return a, problem
}

// IsNodes reports whether an authority has signed this node's own certificate, directly or over others.
func (c *Credentials) IsNodes(authority *x509.Certificate) bool {
	if c == nil || c.cfg.CertDir == "" {
		return false
	}
	own, _ := c.keys.Current().trust.ownChain()
	return containsKey(own, authority)
}
