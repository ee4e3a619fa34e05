package simulation

import (
	"fmt"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"pipelinedht/partition"
	"pipelinedht/partition/txn"
	"pipelinedht/tests/harness"
	"pipelinedht/tests/soak"
)

// appliedTwiceAfterPause has adds wait at a paused node in every way, while their retries succeed at another. It returns
// the ways in which an add took effect again.
func appliedTwiceAfterPause(t *testing.T, kind pauseKind) (ways []string) {
	const all = 1 << 10
	runSim(t, func(c *cluster) {
		var clocks pausableClocks
		c.startAll("a", "b")
		paused := c.start("c", clocks.install)
		c.joinFirst([]string{"a", "b", "c"})
		c.awaitVoters([]string{"a", "b", "c"})

		unreadBytes := map[*keyedAdd]int{}
		var backlog []*keyedAdd
		for server, headers := range map[string]string{"fast-path": "", "net-http": "Connection: close\r\n"} {
			for way, bytes := range map[string]int{"socket": all, "half-head": 80, "half-body": 5, "gate": 0} {
				unreadBytes[newKeyedAdd(server+"/"+way, headers)] = bytes
			}
			add := newKeyedAdd(server+"/backlog", headers)
			backlog, unreadBytes[add] = append(backlog, add), all
		}

		heal := c.cutOff("c", "a", "b")
		clocks.pause()
		time.Sleep(10 * time.Second)
		for add := range unreadBytes {
			if status := add.sendTo(c, "a"); status != http.StatusOK {
				t.Fatalf("%s: the retry got status %d", add.counter, status)
			}
		}
		time.Sleep(pauseLength)

		// By the node's own clocks it is still the moment before the pause.
		openGate := paused.HoldGate(c.ctx)
		for add, bytes := range unreadBytes {
			if strings.HasSuffix(add.counter, "backlog") {
				continue
			}
			if err := add.connect(c, "c"); err != nil {
				t.Fatal(err)
			}
			add.sendAllBut(bytes)
		}
		time.Sleep(time.Millisecond)

		clocks.resume(kind)
		heal()
		for _, add := range backlog {
			if err := add.connect(c, "c"); err != nil {
				t.Fatal(err)
			}
		}

		time.Sleep(5 * time.Second) // the node has its peers back, and TCP retransmits
		sweepReceipts(t, paused)
		openGate()
		for add := range unreadBytes {
			add.sendAllBut(0)
		}

		for add := range unreadBytes {
			status := add.status()
			if c.send("a", "GET", "/db/"+add.counter, "").Body != "1" {
				ways = append(ways, add.counter)
			} else if status != http.StatusServiceUnavailable {
				t.Errorf("%s: got status %d, want 503", add.counter, status)
			}
		}

		c.eventually(10*time.Second, "executing new requests", func() error {
			if status := newKeyedAdd("new", "").sendTo(c, "c"); status != http.StatusOK {
				return fmt.Errorf("status %d", status)
			}
			return nil
		})
	})
	return ways
}

// sweepReceipts deletes the expired receipts that a node has received in its catch-up, as its next sweep would. Otherwise
// it would still recognize a late request in each partition of which it happens to be the primary again.
func sweepReceipts(t *testing.T, n *Node) {
	t.Helper()
	replicas, err := n.Store().Replicas(n.Membership().Record.Generation)
	harness.Must(t, err)
	for _, r := range replicas {
		var receipts [][]byte
		harness.Must(t, n.Store().Hidden(r.Slot, []byte(txn.ReceiptPrefix), nil, func(key []byte, _ partition.Record) bool {
			receipts = append(receipts, slices.Clone(key))
			return true
		}))
		harness.Must(t, n.Store().DeleteHidden(r.Slot, receipts))
	}
}

func TestNodeDoesNotExecuteIdempotentRequestsQueuedDuringPause(t *testing.T) {
	t.Parallel()
	for name, kind := range pauseKinds {
		if !soak.Enabled && kind != (pauseKind{}) {
			continue // the gate takes the hardest kind, which only the TTL clock shows
		}
		t.Run(name, func(t *testing.T) {
			if ways := appliedTwiceAfterPause(t, kind); len(ways) > 0 {
				t.Errorf("applied twice: %v", ways)
			}
		})
	}
}

// Joining a cluster with a different wall clock makes the joiner's TTL clock jump, which resembles a process pause.
func TestClockJumpOnJoinIsNotMistakenForPause(t *testing.T) {
	t.Parallel()
	runSim(t, func(c *cluster) {
		c.setClock("a", time.Hour)
		c.startAll("a", "b")
		time.Sleep(time.Second)
		c.join("b", "a")
		if status := newKeyedAdd("counter", "").sendTo(c, "b"); status != http.StatusOK {
			t.Errorf("got status %d, want 200", status)
		}
	})
}
