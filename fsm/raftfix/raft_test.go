package raftfix

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"math/rand/v2"
	"net"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"pipelinedht/tests/soak"

	"github.com/hashicorp/raft"
)

// Each test here fails without one of the fixes in the package comment.

func TestAppendsAreNotPipelined(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := startCluster(t, 2)
		p, err := c.up["a"].transport.AppendEntriesPipeline("b", "b")
		if !errors.Is(err, raft.ErrPipelineReplicationNotSupported) {
			t.Errorf("a pipeline: got %v, %v, want none", p, err)
		}
	})
}

// depose sends the leader a heartbeat from a successor in the next term.
func depose(t *testing.T, leader, successor *node) {
	t.Helper()
	heartbeat := raft.AppendEntriesRequest{RPCHeader: header(successor.id), Term: leader.CurrentTerm() + 1}
	var resp raft.AppendEntriesResponse
	err := successor.transport.NetworkTransport.AppendEntries(leader.id, leader.transport.self, &heartbeat, &resp)
	if err != nil || !resp.Success {
		t.Fatalf("heartbeat of a new leader: %+v, %v", resp, err)
	}
}

// If the old leader appends an entry in its successor's term, the logs diverge for ever.
func TestDeposedLeaderAppendsNothing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := startCluster(t, 3)
		leader := c.leader()
		last := leader.LastIndex()
		depose(t, leader, c.others(leader)[0])
		if err := leader.Apply(nil, time.Second).Error(); err == nil {
			t.Error("the old leader committed an entry")
		}
		if now := leader.LastIndex(); now != last {
			t.Errorf("the old leader appended entry %d in term %d", now, leader.CurrentTerm())
		}
	})
}

// The log of a deposed leader may have entries of its own and of its successor.
func TestDeposedLeaderSendsNothing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := startCluster(t, 3)
		leader := c.leader()
		successor, follower := c.others(leader)[0], c.others(leader)[1]
		c.write(leader, "x")
		c.awaitConvergence()
		term, last := leader.CurrentTerm(), follower.LastIndex()
		mixture := raft.AppendEntriesRequest{
			RPCHeader: header(leader.id), Term: term, PrevLogEntry: last, PrevLogTerm: term,
			Entries: []*raft.Log{{Index: last + 1, Term: term}, {Index: last + 2, Term: term + 1}},
		}
		depose(t, leader, successor)
		err := leader.transport.AppendEntries(follower.id, follower.transport.self, &mixture, new(raft.AppendEntriesResponse))
		if !errors.Is(err, errDeposed) || follower.LastIndex() != last {
			t.Errorf("got %v, want %v; the follower has taken %d entries", err, errDeposed, follower.LastIndex()-last)
		}
	})
}

func TestCommitIndexIsLimitedToLastNewEntry(t *testing.T) {
	entries := []*raft.Log{{Index: 6}, {Index: 7}}
	for _, c := range []struct {
		prev    uint64
		entries []*raft.Log
		commit  uint64 // the leader's commit index
		want    uint64
	}{
		{prev: 5, entries: entries, commit: 9, want: 7},
		{prev: 5, entries: entries, commit: 6, want: 6},
		{prev: 5, commit: 9, want: 5},
		{prev: 0, commit: 9, want: 0},
	} {
		args := raft.AppendEntriesRequest{PrevLogEntry: c.prev, Entries: c.entries, LeaderCommitIndex: c.commit}
		if limitCommit(&args); args.LeaderCommitIndex != c.want {
			t.Errorf("%d entries after %d, %d committed: sends %d, want %d",
				len(c.entries), c.prev, c.commit, args.LeaderCommitIndex, c.want)
		}
	}
}

// A node may have a stale configuration, in which the candidate is not a voter. Raft would refuse its vote. If the vote
// is needed for a quorum, no leader could ever be elected.
func TestVoteIsGrantedToCandidateMissingFromLocalConfiguration(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := startCluster(t, 3)
		leader := c.leader()
		from, voter := c.others(leader)[0], c.others(leader)[1]
		c.net.Split(voter.transport.self)
		c.eventually(10*time.Second, "no leader", func() bool { _, id := voter.LeaderWithID(); return id == "" })
		c.net.Heal()
		c.net.Split(leader.transport.self)
		term, last := voter.CurrentTerm()+5, voter.LastIndex()+100
		var before raft.RequestPreVoteResponse
		err := from.transport.RequestPreVote(voter.id, voter.transport.self, &raft.RequestPreVoteRequest{
			RPCHeader: header("stranger"), Term: term, LastLogIndex: last, LastLogTerm: term - 1}, &before)
		if err != nil || !before.Granted {
			t.Errorf("pre-vote: %+v, %v", before, err)
		}
		var vote raft.RequestVoteResponse
		err = from.transport.RequestVote(voter.id, voter.transport.self, &raft.RequestVoteRequest{
			RPCHeader: header("stranger"), Term: term, LastLogIndex: last, LastLogTerm: term - 1}, &vote)
		if err != nil || !vote.Granted {
			t.Errorf("vote: %+v, %v", vote, err)
		}
	})
}

// Two of five voters are gone, and one of them is the leader. So each of the others is needed.
func TestElectionDoesNotWaitForSlowestVoter(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := startCluster(t, 5)
		const rounds = 72 // Raft's timers take no seed, and the median of a few elections may be high by chance
		var took []time.Duration
		for round := range rounds {
			leader := c.leader()
			c.write(leader, fmt.Sprint(round))
			c.awaitConvergence()
			time.Sleep(time.Second + time.Duration(round%24)*97*time.Millisecond)
			left := c.others(leader)[1:]
			start := time.Now()
			c.net.Split(leader.transport.self)
			c.net.Split(c.others(leader)[0].transport.self)
			c.eventually(time.Minute, "another leader", func() bool {
				return slices.ContainsFunc(left, func(n *node) bool { return n.State() == raft.Leader })
			})
			took = append(took, time.Since(start))
			c.net.Heal()
		}
		slices.Sort(took)
		t.Logf("elections took %v", took)
		if median := took[rounds/2]; median > 1200*time.Millisecond {
			t.Errorf("half of them took %v or more, want at most 1.2 s", median)
		}
	})
}

// A node that is cut off from the leader cannot depose it while the others reach it.
func TestLeaderWithQuorumIsNotDisrupted(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := startCluster(t, 5)
		leader := c.leader()
		term, isolated := leader.CurrentTerm(), c.others(leader)[0]
		c.net.Cut(leader.transport.self, isolated.transport.self, true)
		c.eventually(10*time.Second, "one that stands for election", func() bool { return isolated.State() == raft.Candidate })
		time.Sleep(time.Minute)
		if now := leader.CurrentTerm(); c.leader() != leader || now != term {
			t.Errorf("term %d, led by %s; want still term %d, led by %s", now, c.leader().id, term, leader.id)
		}
	})
}

// After the highest possible term there could be no leader any more.
func TestMaxTermIsRejected(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := startCluster(t, 3)
		leader := c.leader()
		from, last := c.others(leader)[0], ^uint64(0)
		for _, voter := range []*node{leader, c.others(leader)[1]} {
			at := voter.transport.self
			vote := raft.RequestVoteRequest{RPCHeader: header("a"), Term: last, LastLogTerm: last, LastLogIndex: last, LeadershipTransfer: true}
			if err := from.transport.client(voter.id).RequestVote(voter.id, at, &vote, new(raft.RequestVoteResponse)); err == nil {
				t.Errorf("%s accepts a vote request with the maximum term", voter.id)
			}
			entries := raft.AppendEntriesRequest{RPCHeader: header("a"), Term: last}
			if err := from.transport.client(voter.id).AppendEntries(voter.id, at, &entries, new(raft.AppendEntriesResponse)); err == nil {
				t.Errorf("%s accepts an append with the maximum term", voter.id)
			}
		}
		c.write(c.leader(), "on")
		c.awaitConvergence()
	})
}

// After a node gets a snapshot, its log is empty, because its old entries may never have been committed.
func TestSnapshotFromLeaderReplacesLog(t *testing.T) {
	for _, crash := range []bool{false, true} {
		t.Run(fmt.Sprintf("crash before the old log was deleted %v", crash), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := startCluster(t, 3)
				leader := c.leader()
				follower := c.others(leader)[0]
				c.write(leader, "1", "2", "3")
				c.awaitConvergence()

				c.stop(follower.id)
				c.trailingLogs = 2
				var before []*raft.Log
				for i := uint64(1); i <= follower.LastIndex(); i++ {
					before = append(before, new(raft.Log))
					if err := follower.store.GetLog(i, before[i-1]); err != nil {
						t.Fatal(err)
					}
				}

				c.write(leader, "4", "5", "6")
				c.snapshot(leader)

				for range 2 {
					c.start(follower.id)
					c.write(leader, "more")
					c.awaitConvergence()

					meta, _, err := follower.store.snapshot()
					first, _, err2 := follower.store.indexRange()
					if err != nil || err2 != nil || meta == nil || first <= meta.Index {
						t.Fatalf("the log begins at %d, beside the snapshot %+v (%v, %v)", first, meta, err, err2)
					}

					c.stop(follower.id)
					if crash {
						if err := errors.Join(follower.store.DeleteRange(0, 1000), follower.store.StoreLogs(before)); err != nil {
							t.Fatal(err)
						}
					}
				}
			})
		})
	}
}

// snapshotRequest returns the request with which a leader sends a snapshot of that size, up to that index.
func snapshotRequest(from *node, size int, last uint64) *raft.InstallSnapshotRequest {
	c := from.GetConfiguration()
	return &raft.InstallSnapshotRequest{
		RPCHeader: header(from.id), SnapshotVersion: raft.SnapshotVersionMax,
		Term: from.CurrentTerm(), Leader: []byte(from.id), LastLogIndex: last, LastLogTerm: from.CurrentTerm(),
		Configuration: raft.EncodeConfiguration(c.Configuration()), ConfigurationIndex: c.Index(), Size: int64(size),
	}
}

// A snapshot may arrive late, because its stream stalled. Meanwhile the leader has resent it on another stream, and the
// entries after it too. The late snapshot must not replace them.
func TestStaleSnapshotIsNotInstalled(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := startCluster(t, 3)
		leader := c.leader()
		follower := c.others(leader)[0]
		c.write(leader, "1", "2")
		c.awaitConvergence()
		content, last := []byte(`["1","2"]`), leader.AppliedIndex()
		c.write(leader, "3", "4")
		c.awaitConvergence()
		var resp raft.InstallSnapshotResponse
		err := leader.transport.InstallSnapshot(follower.id, follower.transport.self,
			snapshotRequest(leader, len(content), last), &resp, bytes.NewReader(content))
		if now := follower.journal.all(); err != nil || !resp.Success || len(now) != 4 {
			t.Errorf("response %+v, %v; the follower has %v", resp, err, now)
		}
		c.write(leader, "5")
		c.awaitConvergence()
	})
}

// A node may be writing a snapshot of its own when it gets a newer one from the leader.
func TestLocalSnapshotDoesNotReplaceNewerOne(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := startCluster(t, 3)
		leader := c.leader()
		follower := c.others(leader)[0]
		c.write(leader, "1", "2")
		c.awaitConvergence()

		c.net.Split(follower.transport.self)
		written, taken := make(chan struct{}), make(chan struct{})
		follower.journal.held = written
		go func() {
			defer close(taken)
			follower.Snapshot()
		}()
		synctest.Wait()

		c.write(leader, "3", "4", "5")
		c.snapshot(leader)
		c.net.Heal()
		time.Sleep(5 * time.Second)

		close(written)
		<-taken
		c.awaitConvergence()
		c.write(c.leader(), "6")
		c.awaitConvergence()

		c.stop(follower.id)
		c.start(follower.id)
		c.write(c.leader(), "7")
		c.awaitConvergence()
	})
}

// fullStore is a store whose disk is full.
type fullStore struct{ *raft.InmemStore }

func (fullStore) Set(_, _ []byte) error { return errors.New("no space") }

// After a failed write, Raft never completes the snapshot's future. synctest fails the test if a goroutine leaks.
func TestSnapshotReturnsOnCloseAfterStoreFailure(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := startCluster(t, 1)
		n := c.leader()
		c.write(n, "1")
		fatalErr := make(chan error, 1)
		n.store.fatal = func(err error) { fatalErr <- err }
		n.store.inner = fullStore{n.store.inner.(*raft.InmemStore)}
		ended := make(chan error, 1)
		go func() { ended <- n.Snapshot() }()
		<-fatalErr
		c.stop(n.id)
		select {
		case err := <-ended:
			if err == nil {
				t.Error("the snapshot was taken")
			}
		case <-time.After(10 * time.Second):
			t.Error("the node is closed, and still waits for its snapshot")
		}
	})
}

// stalledReader withholds its EOF until release is closed.
type stalledReader struct {
	start   io.Reader
	release chan struct{}
}

func (s *stalledReader) Read(b []byte) (int, error) {
	n, err := s.start.Read(b)
	if err == io.EOF {
		<-s.release
	}
	return n, err
}

// The network may fail while a leader sends a snapshot. Then the stream stays open, and the others must elect
// another leader.
func TestStalledSnapshotDoesNotBlockElection(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := startCluster(t, 3)
		leader := c.leader()
		follower := c.others(leader)[0]
		const size = 1 << 20
		call := snapshotRequest(leader, size, leader.AppliedIndex()+10)
		sender := raft.NewNetworkTransport(c.net.ListenRaft("sender"), 1, 5*time.Second, t.Output())
		halfway := &stalledReader{bytes.NewReader(make([]byte, size/2)), make(chan struct{})}
		sent := make(chan error)
		go func() {
			sent <- sender.InstallSnapshot(follower.id, follower.transport.self, call, new(raft.InstallSnapshotResponse), halfway)
		}()
		synctest.Wait()
		c.stop(leader.id)
		c.write(c.leader(), "without the old leader")
		close(halfway.release)
		if err := <-sent; err == nil {
			t.Error("half of a snapshot was installed")
		}
		if err := sender.Close(); err != nil {
			t.Error(err)
		}
	})
}

// The first entry after a leader's snapshot may never have been committed. It must be possible to replace it.
func TestUncommittedEntryAfterSnapshotIsReplaced(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := startCluster(t, 5)
		leader := c.leader()
		follower, other := c.others(leader)[0], c.others(leader)[1]

		c.net.Split(follower.transport.self)
		c.write(leader, "1", "2", "3")
		c.snapshot(leader)
		c.net.Heal()
		c.awaitConvergence()
		if last, err := follower.store.LastIndex(); err != nil || last != 0 {
			t.Fatalf("the follower was given entries up to %d, not only the snapshot (%v)", last, err)
		}

		c.net.Split(leader.transport.self, follower.transport.self)
		last := follower.LastIndex()
		leader.Apply([]byte("lost"), time.Second)
		c.eventually(time.Second, "an entry that is not committed", func() bool { return follower.LastIndex() > last })

		c.eventually(10*time.Second, "another leader", func() bool {
			_, id := other.LeaderWithID()
			return id != "" && id != leader.id
		})
		_, id := other.LeaderWithID()
		c.write(c.up[id], "kept")

		c.net.Heal()
		c.awaitConvergence()
		if all := follower.journal.all(); !slices.Equal(all, []string{"1", "2", "3", "kept"}) {
			t.Errorf("the follower has %v", all)
		}
	})
}

// If the target of a leadership transfer does not respond, the leader goes on leading.
func TestHandoverToUnreachableVoterDoesNotBlockLeader(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := startCluster(t, 3)
		leader := c.leader()
		successor := c.others(leader)[0]
		c.write(leader, "1")
		c.awaitConvergence()
		c.net.Split(successor.transport.self)
		c.write(leader, "2")
		for range 3 {
			leader.HandOver(successor.id)
			time.Sleep(2 * time.Second)
		}
		c.write(leader, "3")
		c.net.Heal()
		c.awaitConvergence()
		c.eventually(time.Minute, "handed over", func() bool { return leader.HandOver(successor.id) })
		c.eventually(2*time.Second, "the successor leads", func() bool { return successor.State() == raft.Leader })
	})
}

// A node that comes back after a while must not wait out the leader's backoff.
func TestFollowerCatchesUpSoonAfterOutage(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := startCluster(t, 3)
		for _, away := range []time.Duration{time.Second, 20 * time.Second, 2 * time.Minute, 10 * time.Minute} {
			leader := c.leader()
			id := c.others(leader)[0].id
			c.stop(id)
			c.write(leader, fmt.Sprint("without it for ", away))
			time.Sleep(away)
			c.start(id)
			c.eventually(2*time.Second, fmt.Sprint("caught up after ", away), func() bool {
				return len(c.up[id].journal.all()) == len(leader.journal.all())
			})
		}
	})
}

// Raft itself keeps idle streams to a server for ever.
func TestStreamsToRemovedServerAreClosed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := startCluster(t, 4)
		first := c.leader()
		second, leaver := c.others(first)[0], c.others(first)[1]
		c.write(first, "1")
		c.awaitConvergence()

		c.eventually(time.Minute, "handed over", func() bool { return first.HandOver(second.id) })
		c.eventually(time.Minute, "another leader", func() bool { return second.State() == raft.Leader })
		c.write(second, "2")
		c.awaitConvergence()

		if err := second.RemoveServer(leaver.id, 0, time.Second).Error(); err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Second)
		c.stop(leaver.id)
		for _, n := range []*node{first, second} {
			if c.net.Open(n.transport.self, leaver.transport.self) == 0 {
				t.Errorf("%s has no stream to %s, so there is nothing to close", n.id, leaver.id)
			}
		}

		time.Sleep(3 * pruneInterval)
		for _, n := range c.up {
			if open := c.net.Open(n.transport.self, leaver.transport.self); open > 0 {
				t.Errorf("%s has %d streams open to %s, which has left", n.id, open, leaver.id)
			}
			if len(n.transport.followers) > 2 {
				t.Errorf("%s remembers %d other servers, want 2 at most", n.id, len(n.transport.followers))
			}
		}

		c.write(second, "3")
		c.awaitConvergence()
	})
}

func TestVoteRequestRetriesOnDeadStreams(t *testing.T) {
	for _, c := range []struct {
		name  string
		fails int
		takes time.Duration // the duration of each failed call
		tries int
		ok    bool
	}{
		{"alive", 0, 0, 1, true},
		{"all pooled streams dead", pooledStreams, 0, pooledStreams + 1, true},
		{"nobody there", 99, 0, pooledStreams + 1, false},
		{"unreachable", 99, rpcTimeout, 1, false},
	} {
		synctest.Test(t, func(t *testing.T) {
			tries := 0
			err := retryOnDeadStreams(func() error {
				if tries++; tries <= c.fails {
					time.Sleep(c.takes)
					return errors.New("broken")
				}
				return nil
			})

			if (err == nil) != c.ok || tries != c.tries {
				t.Errorf("%s: %d tries, %v; want %d, success %v", c.name, tries, err, c.tries, c.ok)
			}
		})
	}
}

func TestSoleVoterIsElectedImmediately(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		start := time.Now()
		c := startCluster(t, 1)
		c.stop("a")
		c.start("a")
		c.leader()
		if took := time.Since(start); took > 50*time.Millisecond {
			t.Errorf("two elections took %v", took)
		}
	})
}

// The nodes write, are partitioned alone or in pairs, take snapshots and restart. They keep no entry that a snapshot
// covers.
func TestNodesConvergeWithoutTrailingLogs(t *testing.T) {
	random := rand.New(rand.NewPCG(soak.Seed(t), 600))
	steps := soak.Size(300, 2000)
	synctest.Test(t, func(t *testing.T) {
		c := startCluster(t, 5)
		pick := func() *node { return c.up[raft.ServerID(rune('a'+random.IntN(5)))] }
		expect := func(n *node) {
			if n.journal.regressed {
				t.Errorf("node %s went back", n.id)
			}
		}

		for i := range steps {
			n := pick()
			switch random.IntN(12) {
			case 0:
				c.net.Split(n.transport.self)
			case 1:
				c.net.Split(n.transport.self, pick().transport.self)
			case 2, 3:
				c.net.Heal()
			case 4, 5:
				go n.Snapshot() // it may fail, because there is nothing new
			case 6:
				c.stop(n.id)
				expect(n)
				c.start(n.id)
			default:
				for _, n := range c.up {
					if n.State() == raft.Leader {
						n.Apply(fmt.Append(nil, i), time.Second) // it may be cut off
					}
				}
			}
			time.Sleep(time.Duration(random.IntN(600)) * time.Millisecond)
		}

		c.net.Heal()
		c.eventually(time.Minute, "an entry is committed", func() bool {
			return c.leader().Apply([]byte("last"), time.Second).Error() == nil
		})
		c.awaitConvergence()
		for _, n := range c.up {
			expect(n)
		}
	})
}

func TestLoggerDropsShutdownErrors(t *testing.T) {
	var text strings.Builder
	log := NewLogger(slog.New(slog.NewTextHandler(&text, nil)))
	log.Error("failed to decode incoming command", "error", raft.ErrTransportShutdown)
	log.Error("failed to accept connection", "error", fmt.Errorf("accept: %w", net.ErrClosed))
	if text.Len() > 0 {
		t.Errorf("logged %s", &text)
	}
	if log.Error("failed to take a snapshot", "error", raft.ErrCantBootstrap); text.Len() == 0 {
		t.Error("a real error was not logged")
	}
}

// Raft logs this error whenever a node joins after the log was compacted, and then sends a snapshot.
func TestLoggerDoesNotWarnOfACompactedEntry(t *testing.T) {
	var text strings.Builder
	NewLogger(slog.New(slog.NewTextHandler(&text, nil))).Error("failed to get log", "index", 1, "error", raft.ErrLogNotFound)
	if text.Len() > 0 {
		t.Errorf("logged %s", &text)
	}
	NewLogger(slog.New(slog.NewTextHandler(&text, nil))).Error("failed to get log", "index", 1, "error", errors.New("bad checksum"))
	if text.Len() == 0 {
		t.Error("an unreadable entry was not logged")
	}
}

// hangingLog is a log whose appends wait while hang has a channel that is not closed.
type hangingLog struct {
	*raft.InmemStore
	hang atomic.Pointer[chan struct{}]
}

func (l *hangingLog) StoreLogs(entries []*raft.Log) error {
	if hang := l.hang.Load(); hang != nil {
		<-*hang
	}
	return l.InmemStore.StoreLogs(entries)
}

func TestLeaderWithHungLogWriteHandsOverOnlyOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := startCluster(t, 3)
		logs := make(map[raft.ServerID]*hangingLog)
		for id, store := range c.stores {
			c.stop(id)
			logs[id] = &hangingLog{InmemStore: store.inner.(*raft.InmemStore)}
			store.inner = logs[id]
			c.start(id)
		}
		old := c.leader()
		c.write(old, "before")
		c.awaitConvergence()
		hang := make(chan struct{})
		defer close(hang)
		logs[old.id].hang.Store(&hang)
		old.Apply([]byte("hangs"), time.Second)
		time.Sleep(3 * time.Second)

		others := c.others(old)
		for _, next := range others {
			if err := old.Abdicate(next.id); err != nil {
				t.Fatal(err)
			}
			time.Sleep(100 * time.Millisecond)
		}

		c.write(others[0], "after")
	})
}
