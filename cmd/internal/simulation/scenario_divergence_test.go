package simulation

import (
	"fmt"
	"maps"
	"net/http"
	"slices"
	"testing"
	"time"

	"pipelinedht/cmd/internal/status"
	"pipelinedht/partition"
	"pipelinedht/partition/admin"
	"pipelinedht/partition/storage"
	"pipelinedht/tests/harness"
	"pipelinedht/tests/soak"
)

// These tests restore disk images that lack committed Raft entries (guarantee P22).

const (
	// entriesPerSnapshot is enough Raft entries for every node to take a snapshot.
	entriesPerSnapshot = 260
	// reportedWithin is how long after the last start every status must report a divergence. It includes an election.
	reportedWithin = 12 * time.Second
)

// imageCluster is a cluster in which a test restores disk images.
type imageCluster struct {
	*machines
	newest []string // the nodes that have the newest Raft log and the newest writes
	keys   []string // have the value "old" in the images, and "new" afterwards
}

func runWithImages(t *testing.T, nodes int, f func(ic *imageCluster)) {
	t.Helper()
	dir := memoryDir(t)
	runSim(t, func(c *cluster) {
		c.partitions = 8
		f(&imageCluster{machines: startMachines(c, dir, numbered("n", nodes)...), keys: c.keyOfEach()})
	})
}

// form joins the nodes into one cluster, and writes the old values.
func (ic *imageCluster) form() {
	ic.c.joinFirst(ic.names)
	ic.c.awaitOneCluster(ic.names...)
	time.Sleep(3 * time.Second) // for the leader to promote the voters
	ic.c.putAll("n1", ic.keys, "old")
}

// takeImages takes crash-consistent images, for which it restarts the nodes.
func (ic *imageCluster) takeImages(names ...string) (restore func()) {
	var restores []func()
	ic.crash(names, ic.hangUp)
	for _, name := range names {
		restores = append(restores, ic.takeImage(name))
		ic.open(name)
	}
	for _, name := range names {
		ic.c.awaitReady(ic.c.node(name))
	}

	return func() {
		for _, restore := range restores {
			restore()
		}
	}
}

// commit appends Raft entries through a node.
func (ic *imageCluster) commit(via string, entries int) {
	raft := ic.c.node(via).Membership().Raft
	ctx, cancel := timeout(time.Minute)
	defer cancel()
	for range entries {
		harness.Must(ic.c.t, raft.CloseTimestamp(ctx, raft.Map().Timestamp+1))
	}
}

// writeNew writes the new values, and waits until each replica has stored that they are committed. Without that, a replica
// that starts late cannot prove a rollback: see the limits in partition/replica/rescue.go.
func (ic *imageCluster) writeNew(via string) {
	ic.c.putAll(via, ic.keys, "new")
	time.Sleep(3 * time.Second)
}

func (ic *imageCluster) except(names ...string) []string {
	return slices.DeleteFunc(slices.Clone(ic.names), func(name string) bool { return slices.Contains(names, name) })
}

// restoreAllExcept stops the cluster, and rolls back all other nodes than newest by that many Raft entries. This is a
// restore of nightly backups that were taken at different times.
func (ic *imageCluster) restoreAllExcept(entries int, newest ...string) {
	ic.newest = newest
	restore := ic.takeImages(ic.except(newest...)...)
	ic.c.awaitOneMap(ic.names)
	ic.commit("n1", entries)
	ic.writeNew("n1")

	ic.crash(ic.names, ic.hangUp)
	restore()
}

// restoreBesideLaggingMinority crashes a minority, and lets the others commit entries. Then it stops those too, and rolls
// one of them back. The restored node and the minority form a quorum that lacks the entries.
func (ic *imageCluster) restoreBesideLaggingMinority(entries int) {
	minority := (len(ic.names) - 1) / 2
	lagging, restored := ic.names[:minority], ic.names[minority]
	ic.newest = ic.names[minority+1:]
	restore := ic.takeImages(restored)
	ic.c.awaitOneMap(ic.names)

	ic.crash(lagging, ic.hangUp)
	time.Sleep(10 * time.Second)
	ic.commit(restored, entries)
	ic.writeNew(restored)

	ic.crash(ic.except(lagging...), ic.hangUp)
	restore()
}

// restoreFirstNode forms the cluster, stops n1, and rolls it back to when it had no peers.
func (ic *imageCluster) restoreFirstNode(entries int) {
	ic.c.putAll("n1", ic.keys, "old")
	restore := ic.takeImages("n1")
	ic.newest = ic.except("n1")
	ic.form()
	ic.commit("n1", entries)
	ic.writeNew("n1")

	ic.crash([]string{"n1"}, ic.hangUp)
	time.Sleep(5 * time.Second)
	restore()
}

func (ic *imageCluster) openEach(names ...string) {
	for _, name := range names {
		ic.open(name)
	}
}

// startNewestLate lets the other nodes elect a leader before the newest ones start.
func (ic *imageCluster) startNewestLate() {
	ic.openEach(ic.except(ic.newest...)...)
	time.Sleep(8 * time.Second)
	ic.openEach(ic.newest...)
}

// newKeysOf returns the keys that have the value "new" in a complete replica in the node's store.
func (ic *imageCluster) newKeysOf(name string) (keys []string) {
	for _, r := range ic.c.storedReplicas(name) {
		if r.Position.Missing == nil && ic.storedValue(name, r) == "new" {
			keys = append(keys, ic.keys[r.Partition])
		}
	}
	return keys
}

func (ic *imageCluster) storedValue(name string, r storage.Replica) string {
	record, _, closer, err := ic.c.node(name).Store().Get(r.Slot, []byte(ic.keys[r.Partition]), 64)
	harness.Must(ic.c.t, err)
	defer closer.Close()
	return string(record.Value)
}

// checkReported returns nil if every node's status reports a divergence, and leads to the runbook.
func (ic *imageCluster) checkReported() error {
	for _, name := range ic.names {
		s := ic.c.status(name)
		if len(s.Diverged) == 0 || s.Health == status.Healthy {
			return fmt.Errorf("%s reports no divergence: %s %q, Raft: %+v", name, s.Summary, s.Reasons, ic.c.node(name).Raft())
		}
		expectWords(ic.c.t, s.Reasons[0], "Partition maps diverged")
	}
	return nil
}

// expectFenced checks that exactly these nodes are fenced, and that the status of every other node names them.
func (ic *imageCluster) expectFenced(fenced ...string) {
	t := ic.c.t
	t.Helper()
	time.Sleep(reportedWithin)
	harness.Must(t, ic.checkReported())

	var want []status.DivergedNode
	for _, name := range fenced {
		want = append(want, status.DivergedNode{Node: name, Fenced: true})
		expectWords(t, ic.c.node(name).Ready(), "this node is fenced")
	}
	for _, name := range ic.except(fenced...) {
		if got := ic.c.status(name).Diverged; !slices.Equal(got, want) {
			t.Errorf("diverged nodes according to %s: got %v, want %v", name, got, want)
		}
	}
}

func TestNewestLogWinsWhenRestoredNodesStartTogether(t *testing.T) {
	t.Parallel()
	scenarios := map[string]func(*imageCluster){
		"images of different ages": func(ic *imageCluster) { ic.restoreAllExcept(entriesPerSnapshot, "n2") },
		"lagging minority":         func(ic *imageCluster) { ic.restoreBesideLaggingMinority(entriesPerSnapshot) },
	}
	for name, restore := range scenarios {
		for _, nodes := range soak.Size([]int{3}, []int{2, 3, 5}) {
			t.Run(fmt.Sprint(name, ", ", nodes), func(t *testing.T) {
				runWithImages(t, nodes, func(ic *imageCluster) {
					ic.form()
					restore(ic)
					ic.c.mayDiverge.Store(false)

					// The other nodes get a head start, so that one of them campaigns first.
					ic.openEach(ic.except(ic.newest...)...)
					time.Sleep(700 * time.Millisecond)
					var keys []string
					for _, name := range ic.newest {
						ic.open(name)
						keys = append(keys, ic.newKeysOf(name)...)
					}

					ic.c.awaitOneCluster(ic.names...)
					ic.c.expectAll(keys, "new", ic.names...)
				})
			})
		}
	}
}

func TestFencedNodeRejectsRequestsAndKeepsItsData(t *testing.T) {
	t.Parallel()
	runWithImages(t, 3, func(ic *imageCluster) {
		c, t := ic.c, ic.c.t
		ic.form()
		ic.restoreAllExcept(entriesPerSnapshot, "n3")
		ic.startNewestLate()
		ic.expectFenced("n3")
		c.putAll("n1", ic.keys, "later")

		expectInert := func() {
			t.Helper()
			for path, want := range map[string]int{
				"/db/k": http.StatusServiceUnavailable, "/readyz": http.StatusServiceUnavailable, "/healthz": http.StatusOK,
				"/dht/raft": http.StatusOK, "/metrics": http.StatusOK, "/dht/leave": http.StatusConflict,
			} {
				if resp, _ := c.client("n3").DoContext(c.ctx, "GET", path, nil); resp.Status != want {
					t.Errorf("GET %s: got %d %q, want %d", path, resp.Status, resp.Body, want)
				}
			}

			_, joinErr := c.tryJoin("n3", "n1")
			for _, err := range []error{joinErr, c.node("n3").Recover(c.ctx)} {
				errIs(t, err, admin.ErrConflict)
				expectWords(t, err, "fenced")
			}
			expectWords(t, c.node("n3").Membership().Raft.Status().State, "shutdown")
			if got := ic.newKeysOf("n3"); len(got) != len(ic.keys) {
				t.Errorf("the fenced node has the newest values of %v, want %v", got, ic.keys)
			}
		}
		expectInert()

		time.Sleep(soak.Size(time.Minute, time.Hour))
		expectInert()

		// Alone, the node has only its marker to go by.
		ic.crash(ic.names, ic.hangUp)
		ic.open("n3", withJoin("n1:1"))
		expectInert()

		ic.openEach("n1", "n2")
		ic.expectFenced("n3")
		expectInert()

		// The report ends when an empty node has replaced the fenced one.
		ic.crash([]string{"n3"}, ic.hangUp)
		c.open("n3", withJoin("n1:1"))
		c.awaitOneCluster(ic.names...)
	})
}

// The leader reaches the restored node with entries if its log is short, and otherwise with a snapshot.
func TestFirstNodeIsFencedWhenRolledBackToBeforePeersJoined(t *testing.T) {
	t.Parallel()
	for _, entries := range []int{0, 2 * entriesPerSnapshot} {
		runWithImages(t, 3, func(ic *imageCluster) {
			ic.restoreFirstNode(entries)
			heal := ic.c.cutOff("n1", "n2", "n3")
			ic.open("n1")
			ic.c.put("n1", ic.keys[0], "acknowledged alone")
			before := ic.c.digestReplicas("n1")
			heal()

			ic.expectFenced("n1")
			ic.c.expectAll(ic.keys, "new", "n2", "n3")
			if after := ic.c.digestReplicas("n1"); !maps.Equal(before, after) {
				ic.c.t.Errorf("replicas of the fenced node: got %v, want %v as before", after, before)
			}
			_, _, err := ic.c.node("n1").Table().Write(ic.c.ctx, partition.Op{Kind: partition.OpPut, Key: []byte("k")})
			errIs(ic.c.t, err, partition.ErrUnavailable)
			if reasons := ic.c.status("n2").Reasons; slices.Contains(reasons, "the nodes are rebuilding the missing replicas") {
				ic.c.t.Errorf("got the reasons %q, although no node is left to rebuild on", reasons)
			}

			// Without a snapshot, the node has no map after a restart.
			ic.crash([]string{"n1"}, ic.hangUp)
			ic.open("n1")
			_, err = ic.c.node("n1").AwaitRing(ic.c.ctx)
			expectWords(ic.c.t, err, "this node is fenced")
		})
	}
}

func TestTwoNodeClusterReportsDivergenceWithoutFencingEitherNode(t *testing.T) {
	t.Parallel()
	runWithImages(t, 2, func(ic *imageCluster) {
		ic.restoreFirstNode(0)
		ic.crash(ic.newest, ic.hangUp) // so n2 has applied no entry, and finds no leader
		ic.openEach(ic.names...)
		time.Sleep(reportedWithin)

		harness.Must(ic.c.t, ic.checkReported())
		for _, name := range ic.names {
			if s := ic.c.status(name); ic.c.node(name).Membership().IsFenced() || s.Health != status.Failing {
				ic.c.t.Errorf("%s is %s with %v, want failing and no fenced node", name, s.Health, s.Diverged)
			}
		}
	})
}

// The restored node starts while the only current voter is still storing the term of its own election.
func TestNewestLogWinsOnSlowDiskWhenRestoredNodeStartsLast(t *testing.T) {
	t.Parallel()
	runWithImages(t, 3, func(ic *imageCluster) {
		ic.form()
		ic.restoreBesideLaggingMinority(1)
		ic.c.mayDiverge.Store(false)

		ic.openEach("n3", "n1")
		ic.disk("n3").syncTime.Store(int64(700 * time.Millisecond))
		time.Sleep(700 * time.Millisecond)
		ic.open("n2")
		time.Sleep(reportedWithin)
		ic.disk("n3").syncTime.Store(0)

		ic.c.awaitOneCluster(ic.names...)
		ic.c.expectAll(ic.keys, "new", ic.names...)
	})
}
