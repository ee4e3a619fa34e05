package node

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"time"

	"pipelinedht/cmd/internal/clock"
	"pipelinedht/httpapi"
	"pipelinedht/transport"
	"pipelinedht/transport/reload"
)

// security has a node's TLS and authentication. Nodes and clients are authenticated separately, each by its own
// flags. Only --insecure concerns both: it allows either to go without.
type security struct {
	credentials *transport.Credentials // authenticate nodes; nil if any program may act as one
	certificate *httpapi.Certificate   // for clients; nil without TLS
	access      *httpapi.Access        // the permissions of clients

	log           *slog.Logger
	worldReadable map[string]bool // by path of each secret file: whether it was at the last check
}

// openSecurity loads the secrets, certificates and tokens that c names.
func openSecurity(c *Config, log *slog.Logger) (s security, err error) {
	s.log, s.worldReadable = log, map[string]bool{c.SecretFile: false, c.TLSKey: false}
	if c.NodeCerts != "" {
		s.worldReadable[filepath.Join(c.NodeCerts, "tls.key")] = false
	}
	s.credentials, err = transport.NewCredentials(transport.CredentialsConfig{
		Secret:     c.Secret,
		SecretFile: c.SecretFile,
		CertDir:    c.NodeCerts,
		ClientCA:   c.TLSCA,
		Plain:      c.allowsPlainNodes(),
		Logger:     log,
	})
	if err != nil {
		return s, err
	}
	if s.credentials != nil && c.allowsPlainNodes() {
		log.Warn("any program that reaches this node can act as a node of the cluster, because nodes may connect without the secret: " +
			"start this one without --plain-nodes once all have it")
	}
	c.warnIfUnprotected(log)
	s.warnIfWorldReadable()
	if c.TLSCert != "" {
		if s.certificate, err = httpapi.OpenCertificate(c.TLSCert, c.TLSKey, c.TLSCA, s.credentials.IsNodes, log); err != nil {
			return s, fmt.Errorf("TLS for clients: %w", err)
		}
	}
	access := httpapi.AccessConfig{Tokens: c.Tokens, TLSOnly: c.TLSCert != "" && !c.Plain, Logger: log}
	if c.TLSCA != "" {
		access.Certificate = s.certificate
	}
	if s.access, err = httpapi.OpenAccess(access); err != nil {
		return s, fmt.Errorf("tokens: %w", err)
	}
	return s, nil
}

// isEnabled reports whether anything is configured that watch would have to look after.
func (s *security) isEnabled() bool {
	return s.credentials != nil || s.access != nil || s.certificate != nil
}

// warnIfWorldReadable warns once for each secret file that becomes world-readable. An operator who rotates a secret
// may give the new file wider permissions than the old one had.
func (s *security) warnIfWorldReadable() {
	for file, warned := range s.worldReadable {
		info, err := os.Stat(file)
		s.worldReadable[file] = err == nil && info.Mode()&0o004 != 0
		if s.worldReadable[file] && !warned {
			s.log.Warn("every user of this machine can read a file that must stay secret: remove that permission (chmod o-r)", "file", file)
		}
	}
}

// allowsPlainNodes reports whether nodes may connect without the secret. --plain allows that only if clients have no
// TLS, because otherwise it refers to theirs. If it meant both, migrating clients to TLS would let any program act
// as a node.
func (c *Config) allowsPlainNodes() bool { return c.PlainNodes || c.Plain && c.TLSCert == "" }

// warnIfUnprotected warns of settings that may be intended, but protect less than they seem to.
func (c *Config) warnIfUnprotected(log *slog.Logger) {
	if c.credentialSources() == 0 && c.Insecure && (c.Tokens != "" || c.TLSCA != "") {
		log.Warn("tokens do not protect this node: without a secret, any program that reaches it can act as a node, with all permissions")
	}
	host, _, _ := net.SplitHostPort(c.Advertise)
	if missing := c.missingAuth(); missing != nil && !c.Insecure && isLoopback(c.Host) && host != "" && !isLoopback(host) {
		log.Warn("this node listens on this machine only, but advertises an address on the network", "advertised", c.Advertise, "risk", missing)
	}
}

func isLoopback(host string) bool {
	return host == DefaultHost || net.ParseIP(host).IsLoopback()
}

// checkExposed is for a listener beyond loopback. It fails if authentication is missing, unless Insecure is set.
func (c *Config) checkExposed() error {
	missing := c.missingAuth()
	if c.Insecure || missing == nil {
		return nil
	}
	return fmt.Errorf("%w: %w\nor allow it with --insecure", ErrConfig, missing)
}

// missingAuth says which authentication is missing and how to set it up, or returns nil.
func (c *Config) missingAuth() error {
	var missing []error
	if c.credentialSources() == 0 {
		missing = append(missing, errors.New("anybody on the network could run a node of the cluster: make a secret with "+
			"\"openssl rand -hex 16 > secret\", and give all nodes --secret-file secret"))
	}
	if c.Tokens == "" && c.TLSCA == "" {
		missing = append(missing, errors.New("anybody on the network could read and change the data: make a token with "+
			"\"dht token admin >> tokens\", and give --tokens tokens"))
	}
	return errors.Join(missing...)
}

func (c Config) credentialSources() int {
	n := 0
	for _, source := range []string{c.Secret, c.SecretFile, c.NodeCerts} {
		if source != "" {
			n++
		}
	}
	return n
}

// invalidFile is a reloaded file, or a line of one, that cannot be used.
type invalidFile struct {
	Kind string `json:"kind"` // tokens, secret or certificate
	Path string `json:"path"`
	Line int    `json:"line,omitempty"` // absent: the whole file
}

// String says only where the error is. Only the node's log may show parts of the file.
func (f invalidFile) String() string {
	if f.Line == 0 {
		return f.Path
	}
	return fmt.Sprintf("line %d of %s", f.Line, f.Path)
}

func (s *security) invalidFiles() (all []invalidFile) {
	add := func(kind string, err error) {
		var fileErr *reload.FileError
		switch {
		case errors.As(err, &fileErr):
			all = append(all, invalidFile{kind, fileErr.Path, fileErr.Line})
		case err != nil:
			all = append(all, invalidFile{Kind: kind, Path: "its file"})
		}
	}
	add("tokens", s.access.Fault())
	add("secret", s.credentials.Fault())
	if s.certificate != nil {
		add("certificate", s.certificate.Fault())
	}
	return all
}

// watch cancels the requests of clients whose permission was revoked, until ctx is done. It also checks the files, so
// that an invalid one is logged even on an idle node.
func (s *security) watch(ctx context.Context) {
	for clock.SleepWithJitter(ctx, time.Second) == nil {
		s.access.EndLost()
		s.invalidFiles()
		s.warnIfWorldReadable()
	}
}
