package host

import (
	"net/url"
	"regexp"
	"testing"
)

// Operators paste the logged key into commands such as "dht get --encoded KEY", which decodes it with url.PathUnescape.
func TestLoggedKeyIsSafeToPasteIntoShell(t *testing.T) {
	logged := func(key string) string {
		f := finding{key: key}
		attrs := f.logAttrs()
		return attrs[len(attrs)-1].(string)
	}

	for key, want := range map[string]string{
		"user:42/cart_v1.a-b": "user:42/cart_v1.a-b",
		"price$USD&tax":       "price%24USD%26tax",
		"~/a b+c":             "%7E/a%20b%2Bc",
		"--all":               "%2D-all",
		"%2F":                 "%252F",
	} {
		if got := logged(key); got != want {
			t.Errorf("key %q is logged as %s, want %s", key, got, want)
		}
	}

	plainOperand := regexp.MustCompile(`^[\w%./:][\w%./:-]*$`)
	for c := range 256 {
		key := string([]byte{byte(c), 'x', byte(c)})
		text := logged(key)
		decoded, err := url.PathUnescape(text)
		if !plainOperand.MatchString(text) || decoded != key {
			t.Errorf("key %q is logged as %s, which decodes to %q (%v); want a plain operand for the same key", key, text, decoded, err)
		}
	}
}
