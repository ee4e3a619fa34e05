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
	"pipelinedht/partition/kv"
	"pipelinedht/transport"
	"pipelinedht/transport/reload"
)

// security are the two ways into a node, one for other nodes and one for clients. Each of them has flags of its
// own, which say who may come in. Only --insecure is about both. It counts where a door has no such flags.
type security struct {
	credentials *transport.Credentials // tell who is a node; nil if any program may be one
	certificate *kv.Certificate        // that clients see; nil if they connect without TLS
	access      *kv.Access             // what clients may do

	log           *slog.Logger
	worldReadable map[string]bool // whether every user of this machine can read a file that must stay secret
}

// openSecurity reads what tells who is a node, and what clients may do.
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
		if s.certificate, err = kv.OpenCertificate(c.TLSCert, c.TLSKey, c.TLSCA, s.credentials.IsNodes, log); err != nil {
			return s, fmt.Errorf("TLS for clients: %w", err)
		}
	}
	access := kv.AccessConfig{Tokens: c.Tokens, TLSOnly: c.TLSCert != "" && !c.Plain, Logger: log}
	if c.TLSCA != "" {
		access.Certificate = s.certificate
	}
	if s.access, err = kv.OpenAccess(access); err != nil {
		return s, fmt.Errorf("tokens: %w", err)
	}
	return s, nil
}

// isEnabled reports whether anything is configured that watch would have to look after.
func (s *security) isEnabled() bool {
	return s.credentials != nil || s.access != nil || s.certificate != nil
}

// warnIfWorldReadable warns once of each file that must stay secret and does not. An operator who replaces a secret
// may have copied the new one with more rights than the old one had.
func (s *security) warnIfWorldReadable() {
	for file, warned := range s.worldReadable {
		info, err := os.Stat(file)
		s.worldReadable[file] = err == nil && info.Mode()&0o004 != 0
		if s.worldReadable[file] && !warned {
			s.log.Warn("every user of this machine can read a file that must stay secret: remove that permission (chmod o-r)", "file", file)
		}
	}
}

// allowsPlainNodes reports whether nodes may connect without the secret. --plain allows that only where
// clients have no TLS, because otherwise it is about their TLS. If it allowed both, the step to TLS for
// clients would let any program be a node.
func (c *Config) allowsPlainNodes() bool { return c.PlainNodes || c.Plain && c.TLSCert == "" }

// warnIfUnprotected warns of settings that an operator may want, but that let in more than it seems.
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

// checkExposed refuses a listener beyond this machine that everyone could use. The error says what it lacks.
func (c *Config) checkExposed() error {
	missing := c.missingAuth()
	if c.Insecure || missing == nil {
		return nil
	}
	return fmt.Errorf("%w: %w\nor allow it with --insecure", ErrConfig, missing)
}

// missingAuth says what every program that reaches the node may do, and how to end that; nil if there is nothing.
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

// invalidFile is a file that cannot be used as it is now, or a line of it.
type invalidFile struct {
	Kind string `json:"kind"` // tokens, secret or certificate
	Path string `json:"path"`
	Line int    `json:"line,omitempty"` // absent: the whole file
}

// String names what is wrong, and not how. Only the node's log may show parts of the file.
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

// watch ends the requests of clients that have lost the right to them. It also makes the log tell of files
// that cannot be used, even if no client asks for anything.
func (s *security) watch(ctx context.Context) {
	for clock.SleepWithJitter(ctx, time.Second) == nil {
		s.access.EndLost()
		s.invalidFiles()
		s.warnIfWorldReadable()
	}
}
