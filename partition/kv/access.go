package kv

import (
	"context"
	"crypto/tls"
	"sync/atomic"
)

// Access decides what callers may do. Package httpapi/auth implements it, by tokens and certificates.
type Access interface {
	// Restricts reports whether any caller can be denied access. The result never changes.
	Restricts() bool
	// Authorize returns an *Error if the caller lacks the permission for key. NameOf returns the caller's name, or ""
	// if the caller is not authenticated.
	Authorize(c Caller, need Permission, key string) error
	NameOf(c Caller) string
	// OnRevoke calls cancel if the caller loses a permission before stop is called.
	OnRevoke(c Caller, need Permission, key string, cancel context.CancelCauseFunc) (stop func())
}

// unrestricted is an Access that allows every request.
type unrestricted struct{}

func (unrestricted) Restricts() bool                            { return false }
func (unrestricted) Authorize(Caller, Permission, string) error { return nil }
func (unrestricted) NameOf(Caller) string                       { return "" }

func (unrestricted) OnRevoke(Caller, Permission, string, context.CancelCauseFunc) func() {
	return func() {}
}

// Permission is something that a client may do.
type Permission uint8

const (
	Nobody     Permission = iota // denied to all clients, so that a forgotten permission fails closed
	Public                       // needs no token
	AnyToken                     // needs a token, whatever its permissions
	ReadKeys                     // to read the keys with a prefix
	WriteKeys                    // to write the keys with a prefix
	Membership                   // to change the cluster's membership and settings
	Metrics                      // to see the node's metrics and status

	numPermissions
)

// Caller has the credentials that came with a request.
type Caller struct {
	Address string               // ip:port of the client
	TLS     *tls.ConnectionState // nil without TLS
	Token   string
	// NumTokens is how many tokens the client has sent, including malformed ones, for which Token is empty.
	NumTokens int
	// Identity, if not nil, receives the name under which the client has authenticated.
	Identity *Identity
}

// Identity remembers who last authenticated on a connection, or for a request. It is safe for concurrent use.
type Identity struct {
	Within *Identity // the enclosing connection's Identity, which Set also updates; may be nil
	name   atomic.Pointer[string]
}

// Set records the client's name. It stores the pointer to avoid an allocation per request, so *name must never change.
func (i *Identity) Set(name *string) {
	i.name.Store(name)
	if i.Within != nil {
		i.Within.Set(name)
	}
}

// Reset clears the name, leaving i.Within unchanged.
func (i *Identity) Reset() { i.name.Store(nil) }

// Name returns the name of the token or certificate, or "" if there was none.
func (i *Identity) Name() string {
	name := i.name.Load()
	if name == nil {
		return ""
	}
	return *name
}
