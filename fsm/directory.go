package fsm

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/hashicorp/raft"

	"pipelinedht/fsm/raftfix"
	"pipelinedht/partition"
)

// A Raft directory holds one file, with Raft's log, vote and snapshot, and with the node that they belong to.
// The file is made under another name. It gets its own name when it holds what its node starts from. So a
// directory is either new or complete.
const dbName = "raft.db"

var (
	// ErrLocked means that another process has the directory open. Stop it first.
	ErrLocked = raftfix.ErrLocked
	// ErrDamaged is raftfix.ErrDamaged.
	ErrDamaged = raftfix.ErrDamaged
	// ErrForeign means that the directory belongs to another node, or to another membership of this one. A
	// node with a new id starts in a new directory.
	ErrForeign = errors.New("raft directory of another node")
)

var keyOwner = []byte("owner")

// Exists reports whether dir holds a Raft state that Open would go on with.
func Exists(dir string) (bool, error) {
	_, err := os.Stat(filepath.Join(dir, dbName))
	if errors.Is(err, fs.ErrNotExist) {
		return false, nil
	}
	return err == nil, err
}

// owner says whose Raft state it is. The log does not say so, and votes must never be mixed up.
func owner(cluster partition.ClusterID, node partition.NodeID) string {
	return fmt.Sprintf("node %v of cluster %v", node, cluster)
}

// openStore opens Raft's store as the configuration says, and makes it if need be.
func (cfg *Config) openStore() (*raftfix.Store, error) {
	if cfg.Dir == "" {
		s := raftfix.NewMemoryStore(cfg.Fatal)
		return s, cfg.fill(s)
	}
	there, err := Exists(cfg.Dir)
	if err == nil && !there {
		err = cfg.makeDirectory()
	}
	if err != nil {
		return nil, err
	}
	return openDirectory(cfg.Dir, owner(cfg.Cluster, cfg.Self), cfg.Fatal)
}

func openDirectory(dir, owner string, fatal func(error)) (*raftfix.Store, error) {
	path := filepath.Join(dir, dbName)
	if _, err := os.Stat(path); err != nil {
		return nil, err
	}
	s, err := raftfix.OpenStore(path, fatal)
	if err != nil {
		return nil, err
	}
	found, err := s.Get(keyOwner)
	switch {
	case errors.Is(err, raftfix.ErrNotFound): // it was made with an owner
		err = fmt.Errorf("%w (it does not say whose it is)", ErrDamaged)
	case err == nil && string(found) != owner:
		err = fmt.Errorf("%w: %s, this is %s", ErrForeign, found, owner)
	}
	if err != nil {
		return nil, errors.Join(err, s.Close())
	}
	return s, nil
}

// makeDirectory makes a directory with its file, completely or not at all.
func (cfg *Config) makeDirectory() error {
	if err := os.MkdirAll(cfg.Dir, 0o700); err != nil {
		return err
	}
	path := filepath.Join(cfg.Dir, dbName)
	unfinished := path + ".new"
	// No node has used an unfinished file, because only a node with a finished one votes.
	if err := os.Remove(unfinished); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	s, err := raftfix.OpenStore(unfinished, cfg.Fatal)
	if err != nil {
		return err
	}
	err = errors.Join(cfg.fill(s), s.Set(keyOwner, []byte(owner(cfg.Cluster, cfg.Self))), s.Close())
	if err != nil {
		return err
	}
	if err := os.Rename(unfinished, path); err != nil {
		return err
	}
	return errors.Join(SyncDir(cfg.Dir), SyncDir(filepath.Dir(cfg.Dir)))
}

// SyncDir makes the names in a directory durable, so they survive a power loss.
func SyncDir(dir string) error {
	d, err := os.Open(dir)
	if err != nil {
		return err
	}
	return errors.Join(d.Sync(), d.Close())
}

// fill writes what a new store starts from. For the first node of a cluster this is a Raft configuration in
// which it is the only voter, and the bootstrap command. Raft commits both when the node elects itself. For
// any other node it is nothing.
func (cfg *Config) fill(s *raftfix.Store) error {
	if cfg.Bootstrap == nil {
		return nil
	}
	first := &bootstrap{
		Cluster: cfg.Cluster, Settings: *cfg.Bootstrap, Stamp: cfg.Stamp, Level: cfg.Level, Name: cfg.Name, Address: cfg.Address,
		Zone: cfg.Zone, Weight: cfg.Weight,
	}
	h := header{Proposer: cfg.Self, Incarnation: cfg.Incarnation}
	if refused := new(State).apply(h, first); refused != 0 {
		return errors.Join(refused, checkSettings(*cfg.Bootstrap))
	}
	id := serverID(cfg.Self)
	alone := raft.Configuration{Servers: []raft.Server{{Suffrage: raft.Voter, ID: id, Address: raft.ServerAddress(id)}}}
	if err := raft.BootstrapCluster(cfg.raft(), s, s, s, nil, alone); err != nil {
		return err
	}
	return s.StoreLog(&raft.Log{Index: 2, Term: 1, Type: raft.LogCommand, Data: encodeCommand(h, first)})
}

// Record is what a Raft directory says of its cluster. It is as old as the last message that its node heard,
// and may end with entries that the cluster never agreed on.
type Record struct {
	Map   *partition.Map // after the last entry; nil if there was none yet
	Index uint64         // of the last entry
	Term  uint64         // Raft's, of the last entry
}

// Inspect returns what this node's Raft directory says, also after Close. It counts all entries, because Raft
// does not write down which of them are committed.
func (r *Raft) Inspect() (Record, error) {
	r.reading.RLock()
	defer r.reading.RUnlock()
	if !r.closed || r.cfg.Dir == "" {
		return inspect(r.store)
	}
	s, err := openDirectory(r.cfg.Dir, owner(r.cfg.Cluster, r.cfg.Self), r.cfg.Fatal)
	if err != nil {
		return Record{}, fmt.Errorf("read %s: %w", r.cfg.Dir, err)
	}
	record, err := inspect(s)
	return record, errors.Join(err, s.Close())
}

func inspect(s *raftfix.Store) (r Record, err error) {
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
	}
	r.Map = state.Map
	return r, nil
}
