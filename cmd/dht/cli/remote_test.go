package cli

import (
	"slices"
	"testing"
)

func TestAddressListAcceptsCommonSeparators(t *testing.T) {
	for _, text := range []string{"a:1,b:2", " a:1 , b:2,", "a:1;b:2", "a:1 b:2", "\uFEFFa:1\r\nb:2\r\n", `"a:1","b:2"`} {
		r := Remote{Address: text}
		if got, err := r.Addresses(); err != nil || !slices.Equal(got, []string{"http://a:1", "http://b:2"}) {
			t.Errorf("--addr %q is read as %q, %v", text, got, err)
		}
	}
	for entry, want := range map[string]string{"b:9876": "b:9876", "peer1:b:9876": "b:9876", "[::1]:9876": "[::1]:9876"} {
		if got, err := ParseJoinContact(entry); err != nil || got.Address != want {
			t.Errorf("%q is read as %q, %v", entry, got.Address, err)
		}
	}
}

func TestAddressDefaultsHostAndPort(t *testing.T) {
	for text, want := range map[string]string{
		"9877": "http://localhost:9877", ":9877": "http://localhost:9877", "peer1": "http://peer1:9876", "10.0.0.1": "http://10.0.0.1:9876",
		"[::1]": "http://[::1]:9876", "https://dht.example.com/": "https://dht.example.com:443", "https://peer1:9876": "https://peer1:9876",
		"https://example.com/table/": "https://example.com:443/table", "example.com/table": "http://example.com:80/table", "a:1/b/c": "http://a:1/b/c",
	} {
		r := Remote{Address: text}
		if got, err := r.Addresses(); err != nil || got[0] != want {
			t.Errorf("--addr %s: got %q, %v, want %s", text, got, err, want)
		}
	}
}
