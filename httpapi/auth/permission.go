package auth

import (
	"fmt"
	"net/url"
	"regexp"
	"strings"

	"pipelinedht/partition/excerpt"
	"pipelinedht/partition/kv"
)

// permissionNames are the names in the tokens file.
var permissionNames = map[kv.Permission]string{kv.ReadKeys: "read:", kv.WriteKeys: "write:", kv.Membership: "membership", kv.Metrics: "metrics"}

// misspeltPermission matches text such as "raed:users/" or "membership,metrics", which an error may quote because it is no
// secret. An unknown word needs a prefix with a slash after it, because "token:TEXT" may be a pasted token.
var misspeltPermission = regexp.MustCompile(`^(?i:read|write|member|metric)|^[A-Za-z_-]{3,12}[:=][\w:.%-]*/[\w/:.%-]*$`)

// longWord matches text that may contain a token, as "writer=TOKEN" does.
var longWord = regexp.MustCompile(`[\w+-]{16}`)

// describe returns a permission for an error message, in the syntax of the tokens file.
func describe(p kv.Permission, prefix string) string {
	switch p {
	case kv.ReadKeys, kv.WriteKeys:
		return permissionNames[p] + escapePrefix(excerpt.Of(prefix))
	case kv.AnyToken:
		return "a token"
	case kv.Nobody:
		return "a permission that no client has"
	}
	return permissionNames[p]
}

// escapePrefix percent-encodes a prefix as in a URL, but keeps its slashes.
func escapePrefix(prefix string) string {
	return strings.ReplaceAll(url.PathEscape(prefix), "%2F", "/")
}

// parsePermission parses a permission in the syntax of the tokens file.
func parsePermission(text string) (p kv.Permission, prefix string, err error) {
	for p, name := range permissionNames {
		rest, found := strings.CutPrefix(text, name)
		takesPrefix := p == kv.ReadKeys || p == kv.WriteKeys
		if !found || (rest != "" && !takesPrefix) {
			continue
		}

		if prefix, err = url.PathUnescape(rest); err != nil {
			err = fmt.Errorf("%s: the prefix is not percent-encoded", text)
		}
		return p, prefix, err
	}

	if !misspeltPermission.MatchString(text) || longWord.MatchString(text) {
		text = excerpt.UnlessSecret(text)
	}
	return kv.Nobody, "", fmt.Errorf("unknown permission %q: write read:PREFIX, write:PREFIX, membership or metrics; "+
		"read: is for all keys", excerpt.Of(text))
}
