package fsm

import (
	"bytes"
	"cmp"
	"errors"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"pipelinedht/partition"
)

// Diverged partition maps (guarantee P22)
//
// A voter that starts from an old disk image has forgotten entries and votes, so Raft can commit different entries at an
// index that other nodes have already applied. Two nodes may then both act as the primary of one partition. Package
// raftfix makes that unlikely (first_election.go). Ruling it out would mean waiting for every voter at each start, so this
// file detects the remaining cases.
//
// Nodes exchange digests of their applied state every few seconds, and immediately after an election. A conflict between
// two digests proves a divergence, and both nodes report it. If a majority of the voters contradicts a node twice in a row,
// the node fences itself: it stores a marker and stops Raft for good. Nothing is repaired automatically, because the
// fenced node may have the only copy of acknowledged writes.
//
// These checks need no feature level, because a restored image may have an older one.

// The interval between comparisons starts at the minimum when the leader changes, and then doubles up to the maximum.
const (
	minCompareInterval = 125 * time.Millisecond
	maxCompareInterval = 4 * time.Second
)

// keyFenced is set in Raft's stable store once this node has stopped for good because its map diverged. Offline
// recovery discards the key with the Raft directory.
var keyFenced = []byte("fenced")

var errDiverged = errors.New("the follower's partition map has diverged from the leader's")

// Divergence is what a node has found by comparing its partition map with those of other nodes.
type Divergence struct {
	// Outvoted is true if a majority of the voters contradicted this node in the latest comparison. While it is set,
	// the node must not delete or overwrite a replica.
	Outvoted bool
	// Fenced is true once this node has been outvoted in two consecutive comparisons, and stays true after a restart.
	// Raft is then stopped, and calls that would wait for Raft return ErrClosed.
	Fenced bool
	// Peers contains the nodes that are fenced, or whose maps conflict with this node's. Do not modify it.
	Peers map[partition.NodeID]DivergedPeer
	// Comparisons counts the conclusive comparisons with other nodes since Open.
	Comparisons int64
}

// DivergedPeer describes another node whose partition map conflicts with this node's, or that has fenced itself. It may
// be absent from this node's map.
type DivergedPeer struct {
	Name   string
	Fenced bool
}

// Divergence returns the result of the latest map comparison. It is cheap, and also works after Close.
func (r *Raft) Divergence() Divergence { return *r.guard.found.Load() }

// guardedMachine is the state machine that Raft sees. It implements raftfix.Guard, to keep a leader from overwriting a
// diverged map before the divergence is reported.
type guardedMachine struct {
	*machine
	log   raft.LogStore
	found atomic.Pointer[Divergence] // immutable; after Open, only Raft.watchDivergence replaces it

	// rejected is the latest leader whose entries or snapshot contradicted this node's committed state, or nil.
	rejected atomic.Pointer[leadership]
}

// leadership identifies the leader of a Raft term.
type leadership struct {
	leader partition.NodeID
	term   uint64
}

// CheckEntries implements raftfix.Guard.
func (g *guardedMachine) CheckEntries(request *raft.AppendEntriesRequest) error {
	if g.found.Load().Outvoted {
		return errDiverged
	}
	if g.replacesKnownCommit(request.Entries) {
		g.rejected.Store(&leadership{senderOf(request.RPCHeader), request.Term})
		return errDiverged
	}
	return nil
}

// CheckSnapshot implements raftfix.Guard.
func (g *guardedMachine) CheckSnapshot(request *raft.InstallSnapshotRequest, content []byte) error {
	leader := senderOf(request.RPCHeader)
	s, err := readState(bytes.NewReader(content))
	if err == nil && s.Map != nil { // Restore reports an unreadable snapshot
		offered := digestOf(s.Map, []mapChecksum{{request.LastLogIndex, checksumOf(s.Map)}})
		if compareDigests(g.digest(), offered) == conflict {
			g.rejected.Store(&leadership{leader, request.Term})
			return errDiverged
		}
	}

	found := g.found.Load()
	if _, hasDiverged := found.Peers[leader]; hasDiverged || found.Outvoted {
		return errDiverged
	}
	return nil
}

// hasRejected reports whether the given node is the leader of the current term, and has contradicted this node. That proves
// a divergence even if the leader is too far ahead for a comparison. Leaders of earlier terms
// prove nothing, because their last entries may never have been committed.
func (g *guardedMachine) hasRejected(id partition.NodeID, currentTerm uint64) bool {
	rejected := g.rejected.Load()
	return rejected != nil && *rejected == leadership{id, currentTerm}
}

func senderOf(header raft.RPCHeader) partition.NodeID {
	id, _ := partition.ParseNodeID(string(header.ID))
	return id
}

// digest returns this node's digest, for a comparison with the given nodes.
func (r *Raft) digest(nodes ...partition.NodeID) *digest {
	if r.Divergence().Fenced {
		return &digest{Name: r.cfg.Name, Fenced: true}
	}

	d := r.machine.digest(nodes...)
	d.Name = r.cfg.Name
	d.Term = r.raft.CurrentTerm()

	// Raft has no atomic view of its role, term and log, so check that the term has not changed in between.
	isLeader := r.isLeader()
	lastIndex := r.raft.LastIndex()
	if isLeader && r.raft.CurrentTerm() == d.Term {
		d.LeaderLastIndex = lastIndex
	}
	return d
}

// serveDigest returns this node's digest for another node. It omits the incarnations of other non-voters, so that its size
// does not grow with the cluster.
func (r *Raft) serveDigest(caller partition.NodeID) *digest {
	if !r.Map().HasPeer(caller) {
		r.unknownCallers.Store(caller, nil)
	}

	d := r.digest(caller)
	for id := range d.Incarnations {
		if id != caller && id != r.cfg.Self && !slices.Contains(d.Voters, id) {
			delete(d.Incarnations, id)
			delete(d.UpAt, id)
		}
	}
	return d
}

// watchDivergence compares maps until Close, or until it has fenced this node.
func (r *Raft) watchDivergence() {
	interval := minCompareInterval
	for {
		leaderChanged := r.leaderChanged.Next()
		previous := r.Divergence()
		found := r.compareMaps(previous)
		if found.Outvoted && previous.Outvoted {
			r.fence(found)
			return
		}

		r.guard.found.Store(&found)
		if found.Outvoted || len(found.Peers) > len(previous.Peers) {
			interval = minCompareInterval
		}

		select {
		case <-time.After(interval):
			interval = min(2*interval, maxCompareInterval)
		case <-leaderChanged:
			interval = minCompareInterval
		case <-r.ctx.Done():
			return
		}
	}
}

// compareMaps compares this node's partition map with those of other nodes, and returns the updated Divergence. A
// diverged peer stays listed until it agrees with this node, or is both unreachable and absent from the map.
func (r *Raft) compareMaps(previous Divergence) Divergence {
	ids := r.comparisonTargets(previous)
	own := r.digest(ids...)
	digests := r.fetchDigests(ids)

	found := Divergence{Peers: make(map[partition.NodeID]DivergedPeer), Comparisons: previous.Comparisons}
	var opponents []*digest
	for _, id := range ids {
		other := cmp.Or(digests[id], new(digest))
		result := own.compareWithResponse(other)
		if r.guard.hasRejected(id, own.Term) {
			result = conflict
		}
		if result == conflict {
			opponents = append(opponents, other)
		}
		if result != inconclusive {
			found.Comparisons++
		}

		known, wasDiverged := previous.Peers[id]
		switch {
		case result == agree:
		case result == conflict, other.Fenced:
			found.Peers[id] = DivergedPeer{cmp.Or(other.Name, known.Name, id.String()), other.Fenced}
			if found.Peers[id] != known {
				r.log.Error("partition maps diverged", "peer", found.Peers[id].Name, "peer_fenced", other.Fenced,
					"advice", `keep all data directories, and follow "Partition maps diverged" in the manual`)
			}
		case wasDiverged && (digests[id] != nil || r.Map().HasPeer(id)):
			found.Peers[id] = known
		}
	}

	digests[r.cfg.Self] = own
	found.Outvoted = isOutvoted(own, opponents, digests)
	return found
}

// comparisonTargets returns the nodes to compare with. A voter compares with all peers, and a non-voter with the voters,
// so the cost grows only linearly with the cluster.
func (r *Raft) comparisonTargets(previous Divergence) []partition.NodeID {
	status := r.Status()
	ids := slices.Concat(status.Voters, slices.Collect(maps.Keys(previous.Peers)))
	if slices.Contains(status.Voters, r.cfg.Self) {
		ids = append(ids, status.Nonvoters...)
	}
	if status.Leader != nil {
		ids = append(ids, *status.Leader)
	}
	for id := range r.unknownCallers.Range {
		r.unknownCallers.Delete(id)
		ids = append(ids, id.(partition.NodeID))
	}

	slices.Sort(ids)
	return slices.DeleteFunc(slices.Compact(ids), func(id partition.NodeID) bool { return id == r.cfg.Self })
}

// fetchDigests requests digests concurrently. It omits nodes that are unreachable.
func (r *Raft) fetchDigests(ids []partition.NodeID) map[partition.NodeID]*digest {
	var mu sync.Mutex
	var wg sync.WaitGroup
	digests := make(map[partition.NodeID]*digest)
	for _, id := range ids {
		wg.Go(func() {
			resp, err := r.call(r.ctx, id, request{Digest: true})
			if err == nil && resp.Digest != nil {
				mu.Lock()
				defer mu.Unlock()
				digests[id] = resp.Digest
			}
		})
	}
	wg.Wait()
	return digests
}

// fence durably marks this node as fenced (keyFenced), and stops Raft. The store stays open until Close.
func (r *Raft) fence(found Divergence) {
	_ = r.store.Set(keyFenced, []byte{1}) // the store reports a failed write to Config.Fatal
	found.Fenced = true
	r.guard.found.Store(&found)

	r.cancel(ErrClosed)
	if err := r.raft.Close(); err != nil {
		r.log.Warn("cannot stop Raft", "error", err)
	}
}
