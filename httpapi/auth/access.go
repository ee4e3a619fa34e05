// Package auth authenticates clients by token (tokens.go) or certificate (certificate.go), and checks their
// permissions. The service layer calls Access.Authorize for every operation.
package auth

import (
	"cmp"
	"crypto/sha256"
	"crypto/subtle"
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"net/netip"
	"sync"

	"pipelinedht/partition/excerpt"
	"pipelinedht/partition/kv"
	"pipelinedht/transport/reload"
)

// Access authenticates clients and holds their permissions (an ACL). A nil Access allows everything to all.
//
// A client presents a token. The tokens file has a line for each token, with a name for people, the token's hash
// and its permissions:
//
//	web  9f86d081884c7d659a2feaa0c55ad015a3bf4f1b2b0b822cd15d6c15b0f00a08  read:users/ write:users/
//	ops  60303ae22b998861bce3b28f33eec1be758a213c86c93c076dbe9f558c11bab9  membership metrics
//
// The file does not reveal the tokens, because they are random and too long to guess (NewToken). Several lines may
// have the same name, so that a token can be rotated. A line with "-" in place of the hash grants its permissions
// to all clients, even without a token.
//
// With a CA for clients (mTLS), a certificate is as good as a token. A line with "certificate" in place of the
// hash is for certificates with that common name. Without a tokens file, every certificate has all permissions.
//
// Each request is checked against the current content of the file. So is each operation of a batch, and each group
// of events of a watch. An invalid line grants nothing, and neither does an empty or missing file. All other lines
// stay in force, so removing a token revokes it even if another line is invalid. Nodes trust each other, so only
// the node that the client is connected to checks its permissions.
type Access struct {
	cfg   AccessConfig
	file  *reload.Files[*acl] // nil if there is no tokens file
	fixed *acl                // used when there is no tokens file

	mu          sync.Mutex
	longRunning map[*longRequest]bool
	lastChecked authState // the credentials against which EndLost last checked longRunning
}

// AccessConfig configures client authentication. The zero value allows every request.
type AccessConfig struct {
	Tokens string // path of the tokens file, or "" for none
	// Certificate verifies client certificates. If it is nil, client certificates are not used.
	Certificate *Certificate
	TLSOnly     bool // clients on other machines must use TLS
	Logger      *slog.Logger
}

// isEncrypted reports whether a request is safe from eavesdroppers, because it came by TLS or from this machine.
func isEncrypted(c kv.Caller) bool {
	if c.TLS != nil && c.TLS.HandshakeComplete {
		return true
	}
	from, err := netip.ParseAddrPort(c.Address)
	return err == nil && from.Addr().Unmap().IsLoopback()
}

// OpenAccess reads the tokens file, if there is one. It returns nil if cfg restricts nothing.
func OpenAccess(cfg AccessConfig) (a *Access, err error) {
	a = &Access{cfg: cfg, fixed: new(acl), longRunning: make(map[*longRequest]bool)}
	everything := &token{permissions: map[kv.Permission][]string{kv.ReadKeys: {""}, kv.WriteKeys: {""}, kv.Membership: {""}, kv.Metrics: {""}}}

	switch {
	case cfg.Tokens != "":
		logger := cmp.Or(cfg.Logger, slog.Default())
		a.file, err = reload.Open(logger, func(files []reload.File, previous **acl) (*acl, error) {
			list, err := parseACL(files, previous)
			list.warnOfWildcards(logger, cfg.Tokens)
			return list, err
		}, cfg.Tokens)
	case cfg.Certificate != nil:
		a.fixed.anyCertificate = everything
	case cfg.TLSOnly:
		a.fixed.anonymous = everything
	default:
		return nil, nil
	}
	return a, err
}

// Fault returns the error from the latest load of the tokens file, or nil.
func (a *Access) Fault() error {
	if a == nil || a.file == nil {
		return nil
	}
	return a.file.Err()
}

func (a *Access) current() *acl {
	if a.file == nil {
		return a.fixed
	}
	return a.file.Current()
}

var (
	errNoToken = errors.New("send a token with \"curl -u :TOKEN\" or \"Authorization: Bearer TOKEN\", " +
		"or set DHT_TOKEN for dht")
	errUnknownToken = errors.New("this node does not know the token that was sent")
	errTwoTokens    = errors.New("send one token, in one header")
	errNoCert       = errors.New("send a client certificate with \"curl --cert FILE --key FILE\", or set DHT_CERT and DHT_KEY for dht")
	errEmptyACL     = errors.New("this node refuses all clients, because its tokens file is empty or invalid: see the node's log")
	errNeedsTLS     = errors.New("this node requires TLS: use https://, and set DHT_CA if its CA is private; or start the node with --plain")
)

// ErrExpired means that the certificate with which a client connected has expired since.
var ErrExpired = errors.New("the client certificate has expired; renew it, and connect again")

// Restricts reports whether any client can be denied access.
func (a *Access) Restricts() bool { return a != nil }

// Authorize returns nil if the caller has the given permission for key; see kv.Service.Authorize.
func (a *Access) Authorize(c kv.Caller, need kv.Permission, key string) error {
	if a == nil || need == kv.Public {
		return nil
	}
	if a.cfg.TLSOnly && !isEncrypted(c) {
		return &kv.Error{Code: kv.PermissionDenied, Err: errNeedsTLS}
	}

	list := a.current()
	if a.file != nil && list.isEmpty() {
		return &kv.Error{Code: kv.Unauthenticated, Err: errEmptyACL}
	}
	if list.anonymous != nil && list.anonymous.allows(need, key) {
		return nil
	}

	t, err := a.authenticate(list, c)
	if err != nil {
		code := kv.Unauthenticated
		if errors.Is(err, errNoToken) {
			code = kv.NoToken
		}
		return denial(code, need, key, fmt.Errorf("%w: this needs %s", err, describe(need, key)))
	}
	if c.Identity != nil {
		c.Identity.Set(&t.name)
	}

	if t.allows(need, key) {
		return nil
	}
	err = fmt.Errorf("%s lacks the permission: it needs %s%s", t.name, describe(need, key), t.denialHint(need, key))
	return denial(kv.PermissionDenied, need, key, err)
}

// denial returns the error for a caller that lacks a permission for key.
func denial(code kv.Code, need kv.Permission, key string, reason error) error {
	// The permission is sent in a header, so truncate the key to this many bytes. A permission for that prefix still
	// covers the key.
	const maxNamed = 256
	name := permissionNames[need]
	if need == kv.ReadKeys || need == kv.WriteKeys {
		name += escapePrefix(key[:min(len(key), maxNamed)])
	}
	return &kv.Error{Code: code, Err: reason, Permission: name}
}

// NameOf returns the name of the caller's token or certificate, or "" if the caller is not authenticated.
func (a *Access) NameOf(c kv.Caller) string {
	if a == nil {
		return ""
	}
	t, err := a.authenticate(a.current(), c)
	if err != nil {
		return ""
	}
	return t.name
}

// authenticate returns the caller's token. The map lookup is not constant-time, but it is keyed by hash. To exploit its
// timing, an attacker would need inputs whose hashes have a chosen prefix, which is as hard as finding a token.
func (a *Access) authenticate(list *acl, c kv.Caller) (*token, error) {
	switch {
	case c.NumTokens == 0:
		return a.authenticateByCertificate(list, c.TLS)
	case c.NumTokens > 1:
		return nil, errTwoTokens // a proxy may have checked a different token than this node would use
	}

	hash := sha256.Sum256([]byte(c.Token))
	t := list.tokens[[8]byte(hash[:])]
	if t == nil || subtle.ConstantTimeCompare(t.hash[:], hash[:]) == 0 {
		return nil, errUnknownToken
	}
	return t, nil
}

func (a *Access) authenticateByCertificate(list *acl, conn *tls.ConnectionState) (*token, error) {
	var name string
	if conn != nil && a.cfg.Certificate != nil && a.cfg.Certificate.Counts(conn) {
		name = conn.PeerCertificates[0].Subject.CommonName
		if list.anyCertificate != nil {
			return &token{name: name, permissions: list.anyCertificate.permissions}, nil
		}
	}

	switch {
	case name == "" && hasExpired(conn):
		return nil, ErrExpired
	case list.anyCertificate != nil:
		return nil, errNoCert
	case list.certificates[name] != nil:
		return list.certificates[name], nil
	case name != "":
		return nil, fmt.Errorf("the certificate is valid, but the node's tokens file has no line for its common name %q", excerpt.Of(name))
	}
	return nil, errNoToken
}
