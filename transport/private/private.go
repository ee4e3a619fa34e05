// Package private exposes the parts of package transport that only the node needs, and keeps them out of the released
// API.
//
// This package is implementation: it is not offered to other programs, and any release may change it.
package private

// PublicKeys are the keys of a node's cluster secrets, or of its node CAs. All nodes have the same keys, except during
// a rotation.
type PublicKeys struct {
	Own      []string // the first secret, or the CAs that the node's certificate chains to; empty if it is self-signed
	Accepted []string
}

// PublicKeysOf returns the current keys of a non-nil *transport.Credentials. Package transport sets it.
var PublicKeysOf func(credentials any) PublicKeys
