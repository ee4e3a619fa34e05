//go:build e2e

package deploy_test

import (
	"fmt"
	"testing"

	"pipelinedht/tests/harness"
)

// TestGeneratedClientRoundTripsBinaryValues generates a TypeScript client from a node's /openapi.json, and uses it.
func TestGeneratedClientRoundTripsBinaryValues(t *testing.T) {
	t.Parallel()
	harness.Need(t, "node", "tsc", "openapi-ts")
	n := harness.Start(t, "peer1")
	url := "http://" + n.Address()
	p := newProject(t, "generated.mts")
	p.run("openapi-ts", "--input", url+"/openapi.json", "--output", "generated")
	p.compile("generated.mts")

	allBytes := make([]byte, 256)
	for i := range allBytes {
		allBytes[i] = byte(i)
	}
	const want = `get %x
renew %[1]x
empty ""
add 2
list {"keys":["files/é 50%%"],"prefixes":[]}
count 1
`
	p.expect(fmt.Sprintf(want, allBytes), "node", "generated.mjs", url)
	if stored, _, err := n.Get("files/é 50%"); err != nil || stored != string(allBytes) {
		t.Errorf("the node has %q, %v, want each byte once", stored, err)
	}
}

func TestGeneratedClientAppliesRetriedTransactionOnce(t *testing.T) {
	t.Parallel()
	harness.Need(t, "node", "tsc", "openapi-ts")
	tokens := harness.NewTokenFile(t)
	n := harness.StartSpec(t, harness.Spec{Name: "peer1", Token: tokens.ByName["admin"], Args: []string{"--tokens", tokens.Path}})
	url := "http://" + n.Address()
	p := newProject(t, "generated_transfer.mts")
	p.run("openapi-ts", "--input", url+"/openapi.json", "--output", "generated")
	p.compile("generated_transfer.mts")

	const want = `batch 200 ok,ok false
transfer 200 70,5000000030 false
retry 200 70,5000000030 true
overdraft 412 out_of_bounds,skipped false
`
	p.expect(want, "node", "generated_transfer.mjs", url, n.Token)
	harness.Verify(t, harness.Pairs{"anna": "70", "zoë": "5000000030"}, n)
}
