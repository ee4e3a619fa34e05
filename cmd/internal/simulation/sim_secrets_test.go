package simulation

import (
	"strings"
	"sync"

	"pipelinedht/transport"
)

// A key is slow to derive on purpose, so all tests use these secrets.
const (
	fileComment  = "# Ansible managed"
	sharedSecret = "0123456789abcdef0123456789abcdef"
	otherSecret  = "fedcba9876543210fedcba9876543210"
)

// keepSecretsInUse has their keys derived only once, because a process shares a key for as long as anything uses it. A
// node that meets a wrong key also tries each secret with a byte-order mark.
var keepSecretsInUse = sync.OnceValues(func() (*transport.Credentials, error) {
	var lines []string
	for _, secret := range []string{sharedSecret, otherSecret, fileComment} {
		lines = append(lines, secret, "\uFEFF"+secret)
	}
	return transport.NewCredentials(transport.CredentialsConfig{Secret: strings.Join(lines, "\n")})
})
