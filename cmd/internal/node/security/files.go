package security

import (
	"errors"
	"fmt"
	"os"

	"pipelinedht/partition/excerpt"
)

// checkFiles rejects paths that name no file, and files whose replacement the node would not see.
func (c *Config) checkFiles() error {
	var errs []error
	for _, file := range []struct {
		flag, path string
		revokes    bool // removing a line must lock somebody out; a stale certificate only expires
	}{
		{"--secret-file", c.SecretFile, true},
		{"--node-certs", c.NodeCerts, false},
		{"--tokens", c.Tokens, true},
		{"--tls-cert", c.TLSCert, false},
		{"--tls-key", c.TLSKey, false},
		{"--tls-ca", c.TLSCA, false},
	} {
		if file.path == "" {
			continue
		}

		info, err := os.Stat(file.path)
		switch {
		case err != nil:
			errs = append(errs, fmt.Errorf("%s: %w", file.flag, excerpt.HideSecretPath(err)))
		case file.revokes && !c.StaticCredentials && info.Mode().IsRegular() && isMountPoint(file.path):
			errs = append(errs, fmt.Errorf("%s: %s is mounted by itself, so this node would not see the file being replaced, "+
				"and would keep accepting what you revoke: mount its directory instead; "+
				"for a secret of Docker Swarm or Podman, which changes only with a restart, give --static-credentials", file.flag, file.path))
		}
	}
	return errors.Join(errs...)
}
