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

// doors are the two ways into a node, one for other nodes and one for clients. Each of them has flags of its
// own, which say who may come in. Only --insecure is about both. It counts where a door has no such flags.
type doors struct {
	credentials *transport.Credentials // tell who is a node; nil if any program may be one
	certificate *kv.Certificate        // that clients see; nil if they connect without TLS
	access      *kv.Access             // what clients may do

	log      *slog.Logger
	readable map[string]bool // whether every user of this machine can read a file that must stay secret
}

// openDoors reads what tells who is a node, and what clients may do.
func openDoors(c *Config, log *slog.Logger) (d doors, err error) {
	d.log, d.readable = log, map[string]bool{c.SecretFile: false, c.TLSKey: false}
	if c.NodeCerts != "" {
		d.readable[filepath.Join(c.NodeCerts, "tls.key")] = false
	}
	d.credentials, err = transport.NewCredentials(transport.CredentialsConfig{
		Secret:     c.Secret,
		SecretFile: c.SecretFile,
		CertDir:    c.NodeCerts,
		ClientCA:   c.TLSCA,
		Plain:      c.takesPlainNodes(),
		Logger:     log,
	})
	if err != nil {
		return d, err
	}
	if d.credentials != nil && c.takesPlainNodes() {
		log.Warn("any program that reaches this node can act as a node of the cluster, because nodes may connect without the secret: " +
			"start this one without --plain-nodes once all have it")
	}
	c.warnOfOpenDoors(log)
	d.warnOfReaders()
	if c.TLSCert != "" {
		if d.certificate, err = kv.OpenCertificate(c.TLSCert, c.TLSKey, c.TLSCA, d.credentials.IsNodes, log); err != nil {
			return d, fmt.Errorf("TLS for clients: %w", err)
		}
	}
	access := kv.AccessConfig{Tokens: c.Tokens, TLSOnly: c.TLSCert != "" && !c.Plain, Logger: log}
	if c.TLSCA != "" {
		access.Certificate = d.certificate
	}
	if d.access, err = kv.OpenAccess(access); err != nil {
		return d, fmt.Errorf("tokens: %w", err)
	}
	return d, nil
}

// warnOfReaders warns once of each file that must stay secret and does not. An operator who replaces a secret
// may have copied the new one with more rights than the old one had.
func (d *doors) warnOfReaders() {
	for file, known := range d.readable {
		info, err := os.Stat(file)
		d.readable[file] = err == nil && info.Mode()&0o004 != 0
		if d.readable[file] && !known {
			d.log.Warn("every user of this machine can read a file that must stay secret: remove that permission (chmod o-r)", "file", file)
		}
	}
}

// takesPlainNodes reports whether nodes may connect without the secret. --plain allows that only where
// clients have no TLS, because otherwise it is about their TLS. If it allowed both, the step to TLS for
// clients would let any program be a node.
func (c *Config) takesPlainNodes() bool { return c.PlainNodes || c.Plain && c.TLSCert == "" }

// warnOfOpenDoors warns of settings that an operator may want, but that let in more than it seems.
func (c *Config) warnOfOpenDoors(log *slog.Logger) {
	if c.secretSources() == 0 && c.Insecure && (c.Tokens != "" || c.TLSCA != "") {
		log.Warn("tokens do not protect this node: without a secret, any program that reaches it can act as a node, with all permissions")
	}
	host, _, _ := net.SplitHostPort(c.Advertise)
	if lacks := c.lacks(); lacks != nil && !c.Insecure && isThisMachine(c.Host) && host != "" && !isThisMachine(host) {
		log.Warn("this node listens on this machine only, but advertises an address on the network", "advertised", c.Advertise, "risk", lacks)
	}
}

func isThisMachine(host string) bool {
	return host == DefaultHost || net.ParseIP(host).IsLoopback()
}

// checkExposed refuses a listener beyond this machine that everyone could use. The error says what it lacks.
func (c *Config) checkExposed() error {
	lacks := c.lacks()
	if c.Insecure || lacks == nil {
		return nil
	}
	return fmt.Errorf("%w: %w\nor allow it with --insecure", ErrConfig, lacks)
}

// lacks says what every program that reaches the node may do, and how to end that; nil if there is nothing.
func (c *Config) lacks() error {
	var lacks []error
	if c.secretSources() == 0 {
		lacks = append(lacks, errors.New("anybody on the network could run a node of the cluster: make a secret with "+
			"\"openssl rand -hex 16 > secret\", and give all nodes --secret-file secret"))
	}
	if c.Tokens == "" && c.TLSCA == "" {
		lacks = append(lacks, errors.New("anybody on the network could read and change the data: make a token with "+
			"\"dht token admin >> tokens\", and give --tokens tokens"))
	}
	return errors.Join(lacks...)
}

func (c Config) secretSources() int {
	n := 0
	for _, source := range []string{c.Secret, c.SecretFile, c.NodeCerts} {
		if source != "" {
			n++
		}
	}
	return n
}

// fileFault is a file that cannot be used as it is now, or a line of it.
type fileFault struct {
	Kind string `json:"kind"` // tokens, secret or certificate
	Path string `json:"path"`
	Line int    `json:"line,omitempty"` // absent: the whole file
}

// String names what is wrong, and not how. Only the node's log may show parts of the file.
func (f fileFault) String() string {
	if f.Line == 0 {
		return f.Path
	}
	return fmt.Sprintf("line %d of %s", f.Line, f.Path)
}

func (d *doors) faults() (all []fileFault) {
	note := func(kind string, err error) {
		var fault *reload.FileError
		switch {
		case errors.As(err, &fault):
			all = append(all, fileFault{kind, fault.Path, fault.Line})
		case err != nil:
			all = append(all, fileFault{Kind: kind, Path: "its file"})
		}
	}
	note("tokens", d.access.Fault())
	note("secret", d.credentials.Fault())
	if d.certificate != nil {
		note("certificate", d.certificate.Fault())
	}
	return all
}

// watch ends the requests of clients that have lost the right to them. It also makes the log tell of files
// that cannot be used, even if no client asks for anything.
func (d *doors) watch(ctx context.Context) {
	for clock.SleepWithJitter(ctx, time.Second) == nil {
		d.access.EndLost()
		d.faults()
		d.warnOfReaders()
	}
}
