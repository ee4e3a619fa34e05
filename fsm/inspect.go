package fsm

import (
	"errors"
	"fmt"

	"github.com/hashicorp/raft"

	"pipelinedht/fsm/raftfix"
	"pipelinedht/partition"
)

// Record is the state of the cluster according to a Raft directory. It may be stale, and may include entries that were
// never committed.
type Record struct {
	Map   *partition.Map // the map after the last entry; nil if there is no map yet
	Index uint64         // the index of the last entry
	Term  uint64         // the Raft term of the last entry

	FormerPeers int // how many peers the cluster has dropped
}

// Inspect replays this node's Raft directory, and works after Close too. It applies all entries, because Raft does not
// store its commit index.
func (r *Raft) Inspect() (Record, error) {
	r.storeMu.RLock()
	defer r.storeMu.RUnlock()
	if !r.closed || r.cfg.Dir == "" {
		return inspect(r.store)
	}
	return InspectDirectory(r.cfg.Dir, r.cfg.Cluster, r.cfg.Self)
}

// InspectDirectory replays the Raft directory of a node that is not running, and returns the resulting state. Like
// Inspect, it also applies uncommitted entries.
func InspectDirectory(dir string, cluster partition.ClusterID, self partition.NodeID) (Record, error) {
	cfg := Config{Dir: dir, Cluster: cluster, Self: self, Fatal: func(error) {}} // Raft is not running, so errors need not be fatal
	s, err := cfg.openDirectory()
	if err != nil {
		return Record{}, fmt.Errorf("cannot read %s: %w", dir, err)
	}
	record, err := inspect(s)
	return record, errors.Join(err, s.Close())
}

func inspect(s *raftfix.Store) (Record, error) {
	r, err := replay(s, func(uint64, *partition.Map) {})
	return r.Record, err
}

// replayed is the result of replay.
type replayed struct {
	Record
	gone []partition.NodeID // the peers that the cluster has dropped
}

// replay applies the stored log to the stored snapshot. It calls visit with the snapshot's map, and after each command.
func replay(s *raftfix.Store, visit func(index uint64, m *partition.Map)) (r replayed, err error) {
	state := &State{}
	list, err := s.List()
	if err != nil {
		return r, err
	}
	for _, meta := range list {
		_, content, err := s.Open(meta.ID)
		if err != nil {
			return r, err
		}
		if state, err = readState(content); err != nil {
			return r, err
		}
		r.Index, r.Term = meta.Index, meta.Term
		visit(meta.Index, state.Map)
	}

	last, err := s.LastIndex()
	if err != nil {
		return r, err
	}
	for i := r.Index + 1; i <= last; i++ {
		var entry raft.Log
		if err := s.GetLog(i, &entry); err != nil {
			return r, fmt.Errorf("log entry %d: %w", i, err)
		}
		r.Index, r.Term = entry.Index, entry.Term
		if entry.Type != raft.LogCommand {
			continue
		}

		h, c, err := decodeCommand(entry.Data)
		if err != nil {
			return r, fmt.Errorf("log entry %d: %w", i, err)
		}
		state.apply(h, c)
		visit(i, state.Map)
	}

	r.Map = state.Map
	r.FormerPeers, r.gone = len(state.Gone), state.Gone
	return r, nil
}
