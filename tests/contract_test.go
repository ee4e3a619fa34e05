package tests_test

import (
	"fmt"
	"maps"
	"net/http"
	"slices"
	"strings"
	"testing"

	"pipelinedht/tests/harness"
	"pipelinedht/tests/soak"
)

// TestAPIOfFirstReleaseStillWorks checks that the first release's API still works byte for byte. The nodes are started with only a
// name and a port. There are more nodes than replicas per partition, so joins and leaves move data.
func TestAPIOfFirstReleaseStillWorks(t *testing.T) {
	t.Parallel()
	c := &contract{nodes: harness.StartAll(t, soak.Size(4, 10))}
	for _, step := range []struct {
		name  string
		check func(*testing.T)
	}{
		{"the root responds with 200", c.checkRoot},
		{"a join takes lines of name:host:port, and merges the keys", c.checkJoin},
		{"the nodes get equal shares", c.checkBalance},
		{"a node lists itself first among the peers", c.checkPeers},
		{"a node lists the keys that it is primary for", c.checkListing},
		{"a missing key is empty, and can be deleted", c.checkMissingKey},
		{"PUT and POST upsert", c.checkUpsert},
		{"a leaver keeps the keys that it was primary for, and the cluster keeps all", c.checkLeave},
	} {
		if !t.Run(step.name, step.check) {
			return // each step builds on those before it
		}
	}
}

// contract is the state that the steps of TestAPIOfFirstReleaseStillWorks share.
type contract struct {
	nodes []*harness.Node
	pairs harness.Pairs // all that the cluster has
}

// send returns the body of a response, whose status must be 200 and no other success.
func send(t *testing.T, n *harness.Node, method, path, body string, headers ...string) string {
	t.Helper()
	resp, err := n.Do(method, path, []byte(body), headers...)
	if err != nil || resp.Status != http.StatusOK {
		t.Fatalf("%s %s at %s: got %d, %v, want 200", method, path, n.Name, resp.Status, err)
	}
	return resp.Body
}

func expectBody(t *testing.T, n *harness.Node, path, want string) {
	t.Helper()
	if got := send(t, n, "GET", path, ""); got != want {
		t.Errorf("GET %s at %s: got %q, want %q", path, n.Name, got, want)
	}
}

func (c *contract) checkRoot(t *testing.T) {
	for _, n := range c.nodes {
		send(t, n, "GET", "/", "")
	}
}

func (c *contract) checkJoin(t *testing.T) {
	c.pairs = make(harness.Pairs)
	contacts := ""
	for i, n := range c.nodes {
		own := harness.NumberedPairs("key-of-"+n.Name, 50)
		harness.Load(t, own, n)
		c.pairs = c.pairs.Union(own)
		if i > 0 {
			send(t, n, "POST", "/dht/join", contacts)
		}
		contacts = fmt.Sprintf("%s:localhost:%d\r\n", n.Name, n.Port) + contacts
		// This must hold as soon as the join returns.
		harness.CheckPeers(t, c.nodes[:i+1]...)
		harness.Verify(t, c.pairs, c.nodes[:i+1]...)
	}
}

func (c *contract) checkBalance(t *testing.T) {
	ring := harness.AwaitSettled(t, c.nodes)
	for what, byNode := range map[string]map[string]int{"primaries": ring.Primaries(), "replicas": ring.Replicas()} {
		counts := slices.Collect(maps.Values(byNode))
		if len(counts) != len(c.nodes) || slices.Max(counts)-slices.Min(counts) > 1 {
			t.Errorf("%s: two nodes differ by more than one: %v", what, byNode)
		}
	}
}

func (c *contract) checkPeers(t *testing.T) {
	for _, n := range c.nodes {
		others := harness.Names(harness.Without(c.nodes, n))
		expectBody(t, n, "/dht/peers", n.Name+"\r\n"+strings.Join(others, "\r\n")+"\r\n")
	}
}

func (c *contract) checkListing(t *testing.T) {
	want := make([]string, len(c.nodes))
	for _, key := range c.pairs.Keys() {
		want[harness.PrimaryOf(t, key, c.nodes)] += key + "\r\n"
	}
	for i, n := range c.nodes {
		expectBody(t, n, "/db", want[i])
	}
}

func (c *contract) checkMissingKey(t *testing.T) {
	for _, n := range c.nodes {
		expectBody(t, n, "/db/missing", "")
		send(t, n, "DELETE", "/db/missing", "")
	}
}

func (c *contract) checkUpsert(t *testing.T) {
	for _, method := range []string{"PUT", "POST"} {
		for _, n := range c.nodes { // the first inserts, and the others update
			send(t, n, method, "/db/k", "from "+n.Name)
			harness.VerifyValues(t, harness.Pairs{"k": "from " + n.Name}, c.nodes...)
		}
		send(t, c.nodes[0], "DELETE", "/db/k", "")
		harness.VerifyMissing(t, []string{"k"}, c.nodes...)
	}
}

func (c *contract) checkLeave(t *testing.T) {
	// The first node is likely to lead Raft, and the fourth is not. Both must be able to leave.
	for _, leaver := range []*harness.Node{c.nodes[3], c.nodes[0], c.nodes[1]} {
		listed, err := leaver.Keys()
		must(t, err)
		if len(listed) == 0 || len(listed) == len(c.pairs) {
			t.Fatalf("%s lists %d of %d keys before it leaves", leaver.Name, len(listed), len(c.pairs))
		}
		send(t, leaver, "GET", "/dht/leave", "")
		c.nodes = harness.Without(c.nodes, leaver)
		// Both sides must be stable as soon as the leave returns.
		harness.CheckPeers(t, c.nodes...)
		harness.Verify(t, c.pairs, c.nodes...)
		harness.CheckPeers(t, leaver)
		harness.Verify(t, c.pairs.Subset(listed), leaver)
		send(t, leaver, "PUT", "/db/alone", "v")
		harness.VerifyMissing(t, []string{"alone"}, c.nodes...)
	}
}
