package transport

import (
	"cmp"
	"crypto/tls"
	"crypto/x509"
	"log/slog"
	"net/http"
	"path/filepath"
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
// as long there as it takes us (pbkdf2Rounds), and a secret has at least minSecretLen bytes.
//
// Files are read again when they change, and checked before they are used. If the other side has shown a
// certificate that is not accepted any more, the connection ends within seconds (secured.Read). Requests that
// were under way on it are repeated on a new one.
type Credentials struct {
	cfg                 CredentialsConfig
	keys                *reload.Files[*nodeKeys]
	refusalLoggedMinute atomic.Int64 // the minute in which the log last reported a node without a secret
}

type nodeKeys struct {
	own tls.Certificate
	// verify returns nil if the first certificate is a node's. Others that came with it may follow.
	verify func(certificates []*x509.Certificate) error
	trust  *trustStore // nil if nodes have a secret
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
		c.keys, err = reload.Open(cfg.Logger, parseCertDir, paths...)
	case cfg.SecretFile != "":
		c.keys, err = reload.Open(cfg.Logger, new(secretFile).parse, cfg.SecretFile)
	default:
		given := []reload.File{{Path: "the secret", Text: []byte(cfg.Secret)}}
		c.keys, err = reload.Open(cfg.Logger, func([]reload.File, **nodeKeys) (*nodeKeys, error) { return parseSecrets(given, nil) })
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

// isAuthenticated reports whether a request has come from a node. With Plain, or without credentials, all have.
func (c *Credentials) isAuthenticated(r *http.Request) bool {
	return c == nil || c.cfg.Plain || r.TLS != nil && r.TLS.HandshakeComplete && r.TLS.NegotiatedProtocol == nodeProtocol
}

// logRefusal logs that a node without a secret was refused. Everyone can cause such a line, so there is at
// most one a minute.
func (c *Credentials) logRefusal(from string) {
	if now := time.Now().Unix() / 60; c.refusalLoggedMinute.Swap(now) != now {
		c.cfg.Logger.Warn("a node without the secret was refused: give it the secret; or, while you roll out the first secret, "+
			"start this node with --plain-nodes", "from", from)
	}
}

// Expires returns when the node's own certificate ends; zero for one that was made from a secret.
func (c *Credentials) Expires() time.Time {
	if c == nil || c.cfg.CertDir == "" {
		return time.Time{}
	}
	return c.keys.Current().own.Leaf.NotAfter
}
