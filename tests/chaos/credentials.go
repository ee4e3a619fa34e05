package chaos

import (
	"context"
	"crypto/rand"
	"crypto/tls"
	"net"
	"time"

	"pipelinedht/tests/harness"
)

// credentials secure a cluster as for production: a secret between the nodes, and TLS and a token for clients.
type credentials struct {
	flags  []string // command-line flags for every node
	caFile string
	token  string
	tls    *tls.Config // client-side configuration
}

func newCredentials(t harness.T) *credentials {
	t.Helper()
	ca := harness.NewCA(t)
	ca.Issue("node", 24*time.Hour)
	ca.Write("secret", []byte(rand.Text()+rand.Text()))
	tokens := harness.NewTokenFile(t)

	return &credentials{
		flags: []string{
			"--secret-file", ca.File("secret"), "--tokens", tokens.Path,
			"--tls-cert", ca.File("node.crt"), "--tls-key", ca.File("node.key"),
		},
		caFile: ca.File("ca.crt"),
		token:  tokens.ByName["admin"],
		tls:    ca.TLS(""),
	}
}

// dial connects to a node as a client. If c is nil, it uses plain TCP.
func (c *credentials) dial(ctx context.Context, network, address string) (net.Conn, error) {
	if c == nil {
		return new(net.Dialer).DialContext(ctx, network, address)
	}
	return (&tls.Dialer{Config: c.tls}).DialContext(ctx, network, address)
}
