//go:build e2e && soak

package sdk_test

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"pipelinedht/tests/harness"
)

// TestSDKRetriesOnlyOnceAllNodesAreUpgraded puts a proxy that loses one response before a cluster with a node of
// an older release. That node would apply a retry a second time.
func TestSDKRetriesOnlyOnceAllNodesAreUpgraded(t *testing.T) {
	t.Parallel()
	const level4 = "329308d1a48a61e9252433f7f655deb6b75d5aa1"
	old := harness.BuildCommit(t, level4)
	withClusterEach(t, func(t *testing.T, d *driver) {
		var nodes []*harness.Node
		for i, program := range []string{old, "", ""} {
			spec := harness.Spec{Name: fmt.Sprint("peer", i+1), Durable: true, Program: program, Args: []string{"--partitions", "4"}}
			nodes = append(nodes, harness.StartSpec(t, spec))
		}
		harness.AwaitSettled(t, harness.JoinAll(t, nodes))
		write := args{"operations": []args{{"op": "put", "key": "k", "value": "v"}}}
		for i, reason := range []string{"upgrade all nodes", "peer1"} {
			lossy, _ := loseResponse(t, nodes[i])
			d.expect(t, lossy, "add", args{"key": "counter", "by": 1}, "Unknown")
			if _, end := d.do(t, lossy, "atomic", write); !strings.HasPrefix(end, "TableError") || !strings.Contains(end, reason) {
				t.Errorf("a transaction at %s: got %q, want an error with %q", nodes[i].Name, end, reason)
			}
		}

		lossy, loseNext := loseResponse(t, nodes[1])
		d.expect(t, lossy, "add", args{"key": "counter", "by": 1}, "Unknown")
		must(t, nodes[0].Stop())
		nodes[0].SetProgram("")
		nodes[0].Restart()
		harness.Await(t, time.Minute, "the client notices the upgrade", func() error {
			loseNext.Store(true)
			if _, end := d.do(t, lossy, "add", args{"key": "probe", "by": 1}); end != "" {
				return errors.New(end)
			}
			return nil
		})
		loseNext.Store(true)
		d.expect(t, lossy, "add", args{"key": "counter", "by": 1}, "4")
	})
}
