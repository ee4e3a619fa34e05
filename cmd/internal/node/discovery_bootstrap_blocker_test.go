package node

import (
	"errors"
	"strings"
	"testing"

	"pipelinedht/cmd/internal/joinrpc"
)

func TestBootstrapWaitsForAllFoundersAndContacts(t *testing.T) {
	results := map[string]joinrpc.InfoResult{
		"a:1":     {Info: &joinrpc.Info{Name: "a", Discovering: true}},
		"b:1":     {Info: &joinrpc.Info{Name: "b", Discovering: true}},
		"knows:1": {Info: &joinrpc.Info{Name: "knows", Discovering: true, KnowsCluster: true}},
		"off:1":   {Err: errors.New("timeout")},
		"[::2]:1": {Err: errors.New("timeout")},
	}

	for _, c := range []struct {
		name, expect string
		contacts     [][]string
		want         string // a substring of the blocker; "" if none is expected
	}{
		{"all are there", "2", [][]string{{"a:1", "b:1"}}, ""},
		{"one knows a cluster", "2", [][]string{{"a:1", "knows:1"}}, "that knows belongs to or knows of"},
		{"one is not in --join", "2", [][]string{{"a:1"}}, "it has found 1"},
		{"new nodes are cut off together", "2", [][]string{{"a:1", "b:1", "off:1"}}, "off:1"},
		{"the only founder is cut off from later nodes", "a", [][]string{{"a:1", "off:1"}}, "off:1"},
		{"the name does not resolve", "a", [][]string{{"off:1"}}, "off:1"},
		{"nobody listens on IPv6", "a,b", [][]string{{"a:1", "b:1", "[::2]:1"}}, ""},
		{"this node is no founder", "b", [][]string{{"a:1", "b:1"}}, "for b to bootstrap"},
	} {
		founders, err := ParseFounders(c.expect)
		if err != nil {
			t.Fatal(err)
		}

		got := founders.blocker("a", false, c.contacts, results).Text
		if (got == "") != (c.want == "") || !strings.Contains(got, c.want) {
			t.Errorf("%s: the blocker is %q, want %q", c.name, got, c.want)
		}
	}
}
