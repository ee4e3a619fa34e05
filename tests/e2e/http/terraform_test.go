//go:build e2e

package http_test

import (
	"fmt"
	"net/http"
	"testing"

	"pipelinedht/tests/harness"
)

// terraformClient sends the requests of the "http" backend of Terraform 1.11 and OpenTofu 1.11, with one address for
// state, lock and unlock. Each request goes to the next node, as behind a load balancer.
type terraformClient struct {
	t        *testing.T
	nodes    []*harness.Node
	requests int
	id       string
}

const stateAddress = "/db/tf/prod"

// lockInfo is the body of LOCK and UNLOCK.
func (c *terraformClient) lockInfo() string {
	return fmt.Sprintf(`{"ID":%q,"Operation":"OperationTypeApply","Info":"","Who":"anna@build","Version":"1.11.5",`+
		`"Created":"2026-12-24T14:02:18.559242928Z","Path":""}`, c.id)
}

// forceUnlockInfo is the body that OpenTofu sends for "force-unlock ID". Terraform sends none.
func (c *terraformClient) forceUnlockInfo() string {
	return fmt.Sprintf(`{"ID":%q,"Operation":"","Info":"","Who":"","Version":"","Created":"0001-01-01T00:00:00Z","Path":""}`, c.id)
}

// expect sends a request and checks its response.
func (c *terraformClient) expect(method, target, body string, status int, want string) {
	c.t.Helper()
	c.requests++
	var headers []string
	if body != "" {
		headers = []string{"Content-Type", "application/json", "Content-MD5", "EOZcx9yD3RUSzvAd0C02EQ=="}
	}
	resp, err := c.nodes[c.requests%len(c.nodes)].Do(method, target, []byte(body), headers...)
	if got := harness.StatusOf(c.t, resp, err); got != status || status != http.StatusConflict && resp.Body != want {
		c.t.Errorf("%s %s by %s: got %d %q, want %d %q", method, target, c.id, got, resp.Body, status, want)
	}
}

// apply sends the requests of "terraform apply". It expects the state old and writes the state new.
func (c *terraformClient) apply(old, new string) {
	c.t.Helper()
	c.expect("LOCK", stateAddress, c.lockInfo(), 200, "")
	c.expect("GET", stateAddress, "", 200, old)
	c.expect("POST", stateAddress+"?ID="+c.id, new, 200, "")
	c.expect("UNLOCK", stateAddress, c.lockInfo(), 200, "")
}

func TestTerraformBackendStoresAndLocksState(t *testing.T) {
	t.Parallel()
	nodes := harness.Cluster(t, 3, "--partitions", "32")
	anna, bert := &terraformClient{t: t, nodes: nodes, id: "0da6d7ed-b51f"}, &terraformClient{t: t, nodes: nodes, id: "b7055c10-971d"}
	anna.apply("", `{"serial":1}`)
	bert.apply(`{"serial":1}`, `{"serial":2}`)

	// Contention: Bert learns who holds the lock. Anna retries her LOCK, as after a lost response.
	for range 2 {
		anna.expect("LOCK", stateAddress, anna.lockInfo(), 200, "")
	}
	bert.expect("LOCK", stateAddress, bert.lockInfo(), 423, anna.lockInfo())
	bert.expect("UNLOCK", stateAddress, bert.forceUnlockInfo(), 409, "")
	bert.expect("LOCK", stateAddress, bert.lockInfo(), 423, anna.lockInfo())

	// Anna has crashed, so Bert removes her lock by force.
	bert.expect("UNLOCK", stateAddress, anna.forceUnlockInfo(), 200, "")
	bert.apply(`{"serial":2}`, `{"serial":3}`)
	anna.expect("LOCK", stateAddress, anna.lockInfo(), 200, "")
	bert.expect("UNLOCK", stateAddress, "", 200, "")
	bert.apply(`{"serial":3}`, `{"serial":4}`)

	// Anna was only slow. Her state lacks what Bert has applied since.
	anna.expect("POST", stateAddress+"?ID="+anna.id, `{"serial":3}`, 409, "")
	harness.Verify(t, harness.Pairs{"tf/prod": `{"serial":4}`}, nodes...)
}
