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

// authorities sign the certificates of nodes, and the certificates of clients.
//
// A client's certificate must never count as a node's, however the two kinds of authorities are related:
//
//	company -> nodes                   ca.crt has "company". So a client could show the certificate
//	        -> clients -> web          of "clients", which leads to "company", and would count as a node
//
// The files do not show every such case. The authority of the nodes may have signed the clients' authority
// later, and only the clients have that certificate. So the key decides. A certificate is not a node's if its
// way to an authority of the nodes leads over a key of the clients' authorities.
type authorities struct {
	own            tls.Certificate // this node's, and the ones between it and its authority
	nodes, clients []*x509.Certificate
}

var (
	errOfClient = errors.New("it is the certificate of a client")
	errShared   = errors.New("it has the nodes' CA, or an intermediate CA below it, so any client could act as a node: give clients a CA " +
		"of their own")
)

// judge returns nil if the first certificate is a node's. The ones between it and its authority may follow.
func (a *authorities) judge(certificates []*x509.Certificate) error {
	_, err := a.vouch(certificates)
	return err
}

// vouch returns the certificates that lead from a node's certificate to one of the nodes' authorities.
func (a *authorities) vouch(certificates []*x509.Certificate) ([]*x509.Certificate, error) {
	roots, between := x509.NewCertPool(), x509.NewCertPool()
	for _, authority := range a.nodes {
		roots.AddCert(authority)
	}
	for _, certificate := range certificates[1:] {
		between.AddCert(certificate)
	}
	chains, err := certificates[0].Verify(x509.VerifyOptions{
		Roots: roots, Intermediates: between, KeyUsages: []x509.ExtKeyUsage{x509.ExtKeyUsageAny},
	})
	if err != nil {
		return nil, err
	}
	for _, chain := range chains {
		if !slices.ContainsFunc(chain, func(c *x509.Certificate) bool { return hasKeyOf(a.clients, c) }) {
			return chain, nil
		}
	}
	return nil, errOfClient
}

// vouchOwn is vouch for this node's own certificate. An error means that other nodes with the same
// authorities would not accept it.
func (a *authorities) vouchOwn() ([]*x509.Certificate, error) {
	certificates, err := x509.ParseCertificates(slices.Concat(a.own.Certificate...))
	if err != nil || certificates == nil {
		return nil, cmp.Or(err, errors.New("there is none"))
	}
	return a.vouch(certificates)
}

// hasKeyOf reports whether one of these has the same key as c. All else may change when one is renewed.
func hasKeyOf(all []*x509.Certificate, c *x509.Certificate) bool {
	return slices.ContainsFunc(all, func(one *x509.Certificate) bool {
		return bytes.Equal(one.RawSubjectPublicKeyInfo, c.RawSubjectPublicKeyInfo)
	})
}

// areShared reports whether the nodes' authorities vouch for one of the clients', directly or over others
// that are known here. Expired certificates count too, because they are renewed.
func (a *authorities) areShared() bool {
	own, _ := x509.ParseCertificates(slices.Concat(a.own.Certificate...))
	known := slices.Concat(a.clients, own)
	below := slices.Clone(a.nodes) // the nodes' authorities, and what they vouch for
	for i := 0; i < len(below); i++ {
		if hasKeyOf(a.clients, below[i]) {
			return true
		}
		for _, c := range known {
			if !hasKeyOf(below, c) && c.CheckSignatureFrom(below[i]) == nil {
				below = append(below, c)
			}
		}
	}
	return false
}

// certifiedKeys returns the keys from a certificate, its private key and the authorities of nodes, and also
// of clients if they have some.
//
// Later, a fault in one of the files does not stop the good parts of the others from counting, as long as
// other nodes would accept this one. The node's former certificate stays until there is a good one, and so do
// former authorities that it needs. If the node's own authority also becomes one of clients, the certificates
// of nodes and clients cannot be told apart. Then the nodes go on as before, and IsNodes keeps clients out.
func certifiedKeys(files []reload.File, before **nodeKeys) (*nodeKeys, error) {
	now, fault := readAuthorities(files, before == nil)
	if fault == nil {
		if _, err := now.vouchOwn(); err != nil {
			fault = files[0].Fault(0, fmt.Errorf("no other node would accept it: %w", err))
		}
	}
	if now.areShared() {
		fault = files[3].Fault(0, errShared)
	}
	if before == nil {
		return &nodeKeys{now.own, now.judge, now}, fault
	}
	old := (*before).authorities
	if now.nodes == nil {
		now.nodes = old.nodes
	}
	if now.clients == nil {
		now.clients = old.clients
	}
	for _, a := range []*authorities{
		now, {old.own, now.nodes, now.clients}, {now.own, now.nodes, old.clients}, {old.own, now.nodes, old.clients},
	} {
		if _, err := a.vouchOwn(); err == nil {
			return &nodeKeys{a.own, a.judge, a}, fault
		}
	}
	return *before, fault
}

// readAuthorities returns the usable content of the files, and what is wrong with them. At the start ca.crt
// may have certificates that Go cannot read, as a system's bundles do.
func readAuthorities(files []reload.File, start bool) (*authorities, error) {
	a := new(authorities)
	var fault, err error
	if a.own, fault = tls.X509KeyPair(files[0].Text, files[1].Text); fault != nil {
		fault = files[0].Fault(0, fmt.Errorf("tls.crt and tls.key: %w", cmp.Or(files[0].Err, files[1].Err, fault)))
	}
	if a.nodes, err = files[2].Certificates(); !start || a.nodes == nil {
		fault = errors.Join(fault, err)
	}
	if len(files) > 3 {
		a.clients, _ = files[3].Certificates() // the part that serves the clients reports what is wrong there
	}
	return a, fault
}

// IsNodes reports whether an authority has signed this node's own certificate, directly or over others.
func (c *Credentials) IsNodes(authority *x509.Certificate) bool {
	if c == nil || c.cfg.CertDir == "" {
		return false
	}
	own, _ := c.keys.Current().authorities.vouchOwn()
	return hasKeyOf(own, authority)
}
