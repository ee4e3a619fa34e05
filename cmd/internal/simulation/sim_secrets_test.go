package simulation

import (
	"strings"
	"sync"

	"pipelinedht/transport"
)

// Key derivation is deliberately slow, so all tests share these secrets.
const (
	fileComment  = "# Ansible managed"
	sharedSecret = "0123456789abcdef0123456789abcdef"
	otherSecret  = "fedcba9876543210fedcba9876543210"
)

// keepSecretsInUse keeps the derived keys of the test secrets cached, by holding a reference to them. It includes
// variants with a byte-order mark, which a node tries when a peer's key does not match.
var keepSecretsInUse = sync.OnceValues(func() (*transport.Credentials, error) {
	var lines []string
	for _, secret := range []string{sharedSecret, otherSecret, fileComment} {
		lines = append(lines, secret, "\uFEFF"+secret)
	}
	return transport.NewCredentials(transport.CredentialsConfig{Secret: strings.Join(lines, "\n")})
})
