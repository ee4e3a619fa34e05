package tests

import (
	"fmt"
	"net/http"
	"testing"

	"pipelinedht/tests/harness"
)

// infraTool sends the requests that Terraform 1.11 and OpenTofu 1.11 send with their "http" backend, if state,
// lock and unlock have the same address. Each request goes to another node, as a proxy in front of them may do.
type infraTool struct {
	t     *testing.T
	nodes []*harness.Node
	asked int
	id    string
}

const stateAddress = "/db/tf/prod"

// whole is how the tool describes itself with LOCK and UNLOCK.
func (i *infraTool) whole() string {
	return fmt.Sprintf(`{"ID":%q,"Operation":"OperationTypeApply","Info":"","Who":"anna@build","Version":"1.11.5",`+
		`"Created":"2026-12-24T14:02:18.559242928Z","Path":""}`, i.id)
}

// onlyID is the body that OpenTofu sends for "force-unlock ID". Terraform sends none.
func (i *infraTool) onlyID() string {
	return fmt.Sprintf(`{"ID":%q,"Operation":"","Info":"","Who":"","Version":"","Created":"0001-01-01T00:00:00Z","Path":""}`, i.id)
}

// expect sends a request and checks its answer.
func (i *infraTool) expect(method, target, body string, status int, want string) {
	i.t.Helper()
	i.asked++
	var headers []string
	if body != "" {
		headers = []string{"Content-Type", "application/json", "Content-MD5", "EOZcx9yD3RUSzvAd0C02EQ=="}
	}
	a, err := i.nodes[i.asked%len(i.nodes)].Do(method, target, []byte(body), headers...)
	if got := statusOf(i.t, a, err); got != status || status != http.StatusConflict && a.Body != want {
		i.t.Errorf("%s %s by %s: got %d %q, want %d %q", method, target, i.id, got, a.Body, status, want)
	}
}

// apply does what "apply" does. It finds the state old and leaves the state new.
func (i *infraTool) apply(old, new string) {
	i.t.Helper()
	i.expect("LOCK", stateAddress, i.whole(), 200, "")
	i.expect("GET", stateAddress, "", 200, old)
	i.expect("POST", stateAddress+"?ID="+i.id, new, 200, "")
	i.expect("UNLOCK", stateAddress, i.whole(), 200, "")
}

func TestTerraformBackendStoresAndLocksState(t *testing.T) {
	t.Parallel()
	nodes := harness.Cluster(t, 3)
	anna, bert := &infraTool{t: t, nodes: nodes, id: "0da6d7ed-b51f"}, &infraTool{t: t, nodes: nodes, id: "b7055c10-971d"}
	anna.apply("", `{"serial":1}`)
	bert.apply(`{"serial":1}`, `{"serial":2}`)

	// Two at once: the second one is told who has the lock. Anna's first LOCK got no answer.
	for range 2 {
		anna.expect("LOCK", stateAddress, anna.whole(), 200, "")
	}
	bert.expect("LOCK", stateAddress, bert.whole(), 423, anna.whole())
	bert.expect("UNLOCK", stateAddress, bert.onlyID(), 409, "")
	bert.expect("LOCK", stateAddress, bert.whole(), 423, anna.whole())

	// Anna has crashed, so Bert removes her lock by force.
	bert.expect("UNLOCK", stateAddress, anna.onlyID(), 200, "")
	bert.apply(`{"serial":2}`, `{"serial":3}`)
	anna.expect("LOCK", stateAddress, anna.whole(), 200, "")
	bert.expect("UNLOCK", stateAddress, "", 200, "")
	bert.apply(`{"serial":3}`, `{"serial":4}`)
	harness.Verify(t, harness.Pairs{"tf/prod": `{"serial":4}`}, nodes...)
}
