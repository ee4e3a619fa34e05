package kv

import (
	"fmt"
	"net/url"
	"strings"

	"pipelinedht/partition/excerpt"
)

// Permission is something that a client may do.
type Permission uint8

const (
	nobody     Permission = iota // refused to all clients, so that a forgotten permission fails closed
	Public                       // needs no token
	AnyToken                     // needs a token, whatever its permissions
	ReadKeys                     // to read the keys with a prefix
	WriteKeys                    // to write the keys with a prefix
	Membership                   // to change the cluster's membership and settings
	Metrics                      // to see the node's metrics and status

	numPermissions
)

// permissionNames are the names in the tokens file.
var permissionNames = map[Permission]string{ReadKeys: "read:", WriteKeys: "write:", Membership: "membership", Metrics: "metrics"}

// describe returns a permission for an error message, in the syntax of the tokens file.
func (p Permission) describe(prefix string) string {
	switch p {
	case ReadKeys, WriteKeys:
		return permissionNames[p] + escapePrefix(excerpt.Of(prefix))
	case AnyToken:
		return "a token"
	case nobody:
		return "a permission that no client has"
	}
	return permissionNames[p]
}

// escapePrefix percent-encodes a prefix as in a URL, but keeps its slashes.
func escapePrefix(prefix string) string {
	return strings.ReplaceAll(url.PathEscape(prefix), "%2F", "/")
}

// parsePermission parses a permission in the syntax of the tokens file.
func parsePermission(text string) (p Permission, prefix string, err error) {
	for p, name := range permissionNames {
		rest, found := strings.CutPrefix(text, name)
		if !found || rest != "" && p != ReadKeys && p != WriteKeys {
			continue
		}
		if prefix, err = url.PathUnescape(rest); err != nil {
			err = fmt.Errorf("%s: the prefix is not percent-encoded", text)
		}
		return p, prefix, err
	}
	return nobody, "", fmt.Errorf("unknown permission %q: write read:PREFIX, write:PREFIX, membership or metrics; "+
		"read: is for all keys", text)
}
