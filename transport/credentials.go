package transport

import (
	"bytes"
	"cmp"
	"context"
	"crypto/ed25519"
	"crypto/pbkdf2"
	"crypto/rand"
	"crypto/sha512"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"errors"
	"fmt"
	"log/slog"
	"math/big"
	"net"
	"net/http"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"pipelinedht/transport/reload"
)

// Credentials prove to other nodes that this one is a node, and judge theirs. Nil stands for nodes that trust
// every connection.
//
// Connections between nodes are TLS 1.3, in which each side shows a certificate. It comes from files, and is
// good if the certificate authority of the nodes has signed it. Or each node makes it from the secret of the
// cluster:
//
//	secret -> PBKDF2 -> private key -> certificate
//
// Then all nodes have the same key, and each accepts exactly that one.
//
// TLS signs what both sides have said in this connection, and encrypts what follows. So a third party that
// passes on what two nodes say to each other can neither read it, nor change it, nor speak for one of them.
//
// Everyone who connects sees the public key, and can try secrets against it on other machines. Each try takes
// as long there as it takes us (keyRounds), and a secret has at least minSecret bytes.
//
// Files are read again when they change, and checked before they are used. If the other side has shown a
// certificate that is not accepted any more, the connection ends within seconds (secured.Read). Requests that
// were under way on it are repeated on a new one.
type Credentials struct {
	cfg     CredentialsConfig
	keys    *reload.Files[*nodeKeys]
	refused atomic.Int64 // the minute in which the log last reported a node without a secret
}

type nodeKeys struct {
	own tls.Certificate
	// judge returns nil if the first certificate is a node's. Others that came with it may follow.
	judge       func(certificates []*x509.Certificate) error
	authorities *authorities // nil if nodes have a secret
}

// CredentialsConfig says where the credentials of a node come from. Set one of the first three fields.
type CredentialsConfig struct {
	Secret string
	// SecretFile has secrets, one a line. The first is used, and all are accepted. So a secret can be changed
	// node by node.
	SecretFile string
	// CertDir has tls.crt and tls.key, the node's own, and ca.crt, whose signatures make nodes.
	CertDir string
	// ClientCA is the file with the authorities of clients, if they show certificates, too. No certificate of
	// these authorities counts as a node's.
	ClientCA string

	// Plain also allows connections without TLS, in both directions. Then everyone who reaches the port is
	// taken for a node. It is the step from a cluster that trusts every connection to one that does not.
	Plain  bool
	Logger *slog.Logger // may be nil
}

const (
	// minSecret is how many bytes a secret must have. Made-up ones are easy to guess.
	minSecret = 16
	// keyRounds is the number of rounds of PBKDF2, which take 0.1 s.
	keyRounds = 210_000
	// nodeProtocol distinguishes nodes from clients in TLS. Nodes name it as their protocol (ALPN).
	nodeProtocol = "pipelinedht-node"
)

var (
	errShortSecret = fmt.Errorf("a secret needs at least %d bytes: make one with \"openssl rand -hex 16\", "+
		"and give the same to all nodes", minSecret)
	errNotANode = errors.New("the peer is not a node of this cluster")
	errNoTLS    = refuse(http.StatusUnauthorized, "the node there connects without a secret: start all nodes with the same one")
)

// NewCredentials reads and checks the credentials. If cfg names none it returns nil.
func NewCredentials(cfg CredentialsConfig) (*Credentials, error) {
	if cfg.Secret == "" && cfg.SecretFile == "" && cfg.CertDir == "" {
		return nil, nil
	}
	cfg.Logger = cmp.Or(cfg.Logger, slog.New(slog.DiscardHandler))
	c := &Credentials{cfg: cfg}
	var err error
	switch dir := cfg.CertDir; {
	case dir != "":
		paths := []string{filepath.Join(dir, "tls.crt"), filepath.Join(dir, "tls.key"), filepath.Join(dir, "ca.crt")}
		if cfg.ClientCA != "" {
			paths = append(paths, cfg.ClientCA)
		}
		c.keys, err = reload.Open(cfg.Logger, certifiedKeys, paths...)
	case cfg.SecretFile != "":
		c.keys, err = reload.Open(cfg.Logger, new(secretFile).parse, cfg.SecretFile)
	default:
		given := []reload.File{{Path: "the secret", Text: []byte(cfg.Secret)}}
		c.keys, err = reload.Open(cfg.Logger, func([]reload.File, **nodeKeys) (*nodeKeys, error) { return secretKeys(given, nil) })
	}
	return c, err
}

// Fault returns what is wrong with the files now, nil if nothing is.
func (c *Credentials) Fault() error {
	if c == nil {
		return nil
	}
	return c.keys.Fault()
}

// secretKeys returns the keys from the secrets in a file, one a line. It skips lines that are not secrets. If
// no good one is left, the former secrets still count. A node without any would be cut off from all others,
// and users do not take a secret away without putting another in its place.
func secretKeys(files []reload.File, before **nodeKeys) (*nodeKeys, error) {
	var certificates []tls.Certificate
	var faults []error
	number := 0
	// Up to 329308d a byte-order mark is a part of the secret, and UTF-16 is bytes as any others. So a node
	// still shows the key of its secret as written, which such nodes expect. It accepts the key with and
	// without the mark.
	var secrets []string
	for line := range strings.Lines(files[0].Mark + string(files[0].Text)) {
		number++
		secret := strings.TrimSpace(line)
		if secret == "" || secret == byteOrderMark {
			continue
		}
		certificate, err := certificateOf(secret)
		if err != nil {
			faults = append(faults, files[0].Fault(number, cmp.Or(files[0].Err, err)))
			continue
		}
		certificates, secrets = append(certificates, certificate), append(secrets, secret)
	}
	if certificates == nil {
		if faults == nil {
			faults = append(faults, files[0].Fault(0, cmp.Or(files[0].Err, errShortSecret)))
		}
		if before == nil {
			return nil, errors.Join(faults...)
		}
		return *before, errors.Join(faults...)
	}
	variants := sync.OnceValue(func() []tls.Certificate { return markVariants(secrets) }) // slow, and rarely needed
	return &nodeKeys{own: certificates[0], judge: func(theirs []*x509.Certificate) error {
		key, _ := theirs[0].PublicKey.(ed25519.PublicKey)
		hasKey := func(c tls.Certificate) bool { return c.Leaf.PublicKey.(ed25519.PublicKey).Equal(key) }
		if slices.ContainsFunc(certificates, hasKey) || slices.ContainsFunc(variants(), hasKey) {
			return nil
		}
		return errors.New("it has another secret")
	}}, errors.Join(faults...)
}

// byteOrderMark is what some editors write at the start of a file.
const byteOrderMark = "\uFEFF"

// markVariants returns the certificate of each secret without its byte-order mark, or with one if it has none.
func markVariants(secrets []string) (certificates []tls.Certificate) {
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

// certificateOf returns the certificate that all nodes with a secret have. Only its key counts.
func certificateOf(secret string) (tls.Certificate, error) {
	if len(secret) < minSecret {
		return tls.Certificate{}, errShortSecret
	}
	seed, err := pbkdf2.Key(sha512.New, secret, []byte(nodeProtocol), keyRounds, ed25519.SeedSize)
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

// admits reports whether a request has come from a node. With Plain, or without credentials, all have.
func (c *Credentials) admits(r *http.Request) bool {
	return c == nil || c.cfg.Plain || r.TLS != nil && r.TLS.HandshakeComplete && r.TLS.NegotiatedProtocol == nodeProtocol
}

// noteRefused logs that a node without a secret was refused. Everyone can cause such a line, so there is at
// most one a minute.
func (c *Credentials) noteRefused(from string) {
	if now := time.Now().Unix() / 60; c.refused.Swap(now) != now {
		c.cfg.Logger.Warn("a node without the secret was refused: give it the secret; or, while you roll out the first secret, "+
			"start this node with --plain-nodes", "from", from)
	}
}

// secure dials a node, and proves to be one, if there are credentials.
func (c *Credentials) secure(ctx context.Context, address string,
	dial func(context.Context, string) (net.Conn, error)) (net.Conn, error) {
	nc, err := dial(ctx, address)
	if c == nil || err != nil {
		return nc, err
	}
	below := &belowTLS{Conn: nc}
	s := &secured{Conn: tls.Client(below, c.tls()), below: below, node: c}
	if err = s.HandshakeContext(ctx); err == nil {
		return s, nil
	}
	nc.Close()
	var noTLS tls.RecordHeaderError
	switch {
	case errors.As(err, &noTLS) && c.cfg.Plain:
		return dial(ctx, address)
	case errors.As(err, &noTLS):
		return nil, errNoTLS
	case errors.Is(err, errNotANode), isAlert(err):
		return nil, errSecret
	}
	return nil, err
}

// isAlert reports whether the other end of TLS has refused this one.
func isAlert(err error) bool {
	remote, ok := errors.AsType[*net.OpError](err)
	return ok && remote.Op == "remote error"
}

// Expires returns when the node's own certificate ends; zero for one that was made from a secret.
func (c *Credentials) Expires() time.Time {
	if c == nil || c.cfg.CertDir == "" {
		return time.Time{}
	}
	return c.keys.Current().own.Leaf.NotAfter
}

func (c *Credentials) tls() *tls.Config {
	keys := c.keys.Current()
	return &tls.Config{
		MinVersion:         tls.VersionTLS13,
		NextProtos:         []string{nodeProtocol},
		Certificates:       []tls.Certificate{keys.own},
		ClientAuth:         tls.RequireAnyClientCert,
		InsecureSkipVerify: true, // of names; VerifyConnection judges the certificate, on both sides
		VerifyConnection: func(s tls.ConnectionState) error {
			if err := keys.judge(s.PeerCertificates); err != nil {
				return fmt.Errorf("%w: %w", errNotANode, err)
			}
			return nil
		},

		SessionTicketsDisabled:      true, // each connection proves itself
		DynamicRecordSizingDisabled: true, // no reader waits for the first bytes of a page
	}
}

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
