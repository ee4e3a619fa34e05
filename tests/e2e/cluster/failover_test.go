//go:build e2e

package cluster_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"pipelinedht/tests/clients"
	"pipelinedht/tests/harness"
	"pipelinedht/tests/soak"
)

// TestFailoverAfterKillOrFreezeFailsNoRequest loses one node. Clients of the others see a delay, but no error.
func TestFailoverAfterKillOrFreezeFailsNoRequest(t *testing.T) {
	cases := []struct {
		name   string
		nodes  int
		leader bool // of Raft
		freeze bool // else it is killed
	}{
		{"Raft's leader of 3 nodes is killed", 3, true, false},
		{"a follower of 3 nodes is frozen", 3, false, true},
		{"Raft's leader of 5 nodes is frozen", 5, true, true},
		{"a follower of 5 nodes is killed", 5, false, false},
	}

	for _, loss := range cases {
		t.Run(loss.name, func(t *testing.T) {
			t.Parallel()
			nodes := harness.DurableCluster(t, loss.nodes, "--partitions", "32")
			harness.AwaitSettled(t, nodes)
			victim, err := harness.Leader(nodes)
			must(t, err)
			if !loss.leader {
				victim = harness.Without(nodes, victim)[0]
			}

			w := clients.StartRegisterWorkload(t, nodes)
			w.AwaitTraffic()
			w.Withdraw(victim)
			if loss.freeze {
				must(t, victim.Freeze())
			} else {
				victim.Kill()
			}
			w.AwaitTraffic()

			if loss.freeze {
				must(t, victim.Thaw())
			} else {
				victim.Restart()
			}
			w.Admit(victim)
			w.Verify()
		})
	}
}

func TestCatchUpSendsOnlyTheDelta(t *testing.T) {
	t.Parallel()
	stored := soak.Size(1000, 3000)
	missed := stored / 20
	value := strings.Repeat("v", 1000)
	nodes := harness.DurableCluster(t, 3, "--partitions", "32")
	pairs := make(harness.Pairs)
	for i := range stored {
		pairs[fmt.Sprintf("key-%d", i)] = value
	}
	harness.Load(t, pairs, nodes...)
	harness.AwaitSettled(t, nodes)

	victim, rest := nodes[2], nodes[:2]
	victim.Kill()
	for i := range missed {
		key := fmt.Sprintf("key-%d", i)
		pairs[key] = value + "again"
		harness.Await(t, time.Minute, key+" can be written", func() error { return rest[i%2].Put(key, pairs[key]) })
	}

	before := recordsSent(t, rest)
	victim.Restart()
	harness.AwaitSettled(t, nodes)

	// The victim's counters restarted with it, and count only what it has sent as a primary since.
	got := recordsSent(t, nodes) - before
	t.Logf("of %d keys it missed %d; %v keys and entries were sent to it", stored, missed, got)
	if got < float64(missed) || got > float64(3*missed) {
		t.Errorf("got %v keys and entries sent, want %d, or a few more", got, missed)
	}
	harness.Verify(t, pairs, nodes...)
}

// recordsSent returns how many records the nodes have sent to other replicas, by transfer or by replication.
func recordsSent(t *testing.T, nodes []*harness.Node) (sum float64) {
	t.Helper()
	for _, n := range nodes {
		for _, name := range []string{"dht_transfer_keys_total", "dht_entries_sent_total"} {
			sent, err := n.Metric(name)
			must(t, err)
			sum += sent
		}
	}
	return sum
}
