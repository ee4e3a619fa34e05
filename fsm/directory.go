package fsm

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"pipelinedht/fsm/raftfix"
	"pipelinedht/partition"
)

// dbName is the only file in a Raft directory. It holds Raft's log, vote and snapshot, the owner's identity, and the
// marker of a fenced node. The file is initialized under a temporary name and then renamed, so it is either absent or
// complete.
const dbName = "raft.db"

var (
	// ErrLocked means that another process has the directory open. Stop it first.
	ErrLocked = raftfix.ErrLocked
	// ErrCorrupt means that Raft's stored data is corrupt or incomplete. See raftfix.ErrCorrupt.
	ErrCorrupt = raftfix.ErrCorrupt
	// ErrForeign means that the directory belongs to another node, or to another membership of this one. A node with a
	// new ID needs a new directory.
	ErrForeign = errors.New("the Raft directory belongs to another node")
)

var keyOwner = []byte("owner")

// Exists reports whether dir holds a Raft state that Open would resume from.
func Exists(dir string) (bool, error) {
	_, err := os.Stat(filepath.Join(dir, dbName))
	if errors.Is(err, fs.ErrNotExist) {
		return false, nil
	}
	return err == nil, err
}

// owner returns the string that records which node a store belongs to. The log does not identify its node, and a node
// must never use another node's votes.
func owner(cluster partition.ClusterID, node partition.NodeID) string {
	return fmt.Sprintf("node %v of cluster %v", node, cluster)
}

// openStore opens Raft's store, and creates it if needed.
func (cfg *Config) openStore() (*raftfix.Store, error) {
	if cfg.Dir == "" {
		s := raftfix.NewMemoryStore(cfg.Fatal)
		return s, cfg.bootstrapStore(s)
	}

	exists, err := Exists(cfg.Dir)
	if err == nil && !exists {
		err = cfg.makeDirectory()
	}
	if err != nil {
		return nil, err
	}
	return cfg.openDirectory()
}

func (cfg *Config) openFile(path string) (*raftfix.Store, error) {
	if cfg.WrapCommit != nil {
		return raftfix.OpenSimulatedStore(path, cfg.Fatal)
	}
	return raftfix.OpenStore(path, cfg.Fatal)
}

// openDirectory opens the existing store in cfg.Dir, and checks that it belongs to this node.
func (cfg *Config) openDirectory() (*raftfix.Store, error) {
	path := filepath.Join(cfg.Dir, dbName)
	if _, err := os.Stat(path); err != nil {
		return nil, err
	}
	s, err := cfg.openFile(path)
	if err != nil {
		return nil, err
	}

	self := owner(cfg.Cluster, cfg.Self)
	found, err := s.Get(keyOwner)
	switch {
	case errors.Is(err, raftfix.ErrNotFound): // every store is created with an owner
		err = fmt.Errorf("%w (its owner record is missing)", ErrCorrupt)
	case err == nil && string(found) != self:
		err = fmt.Errorf("%w: its owner is %s, but this is %s", ErrForeign, found, self)
	}
	if err != nil {
		return nil, errors.Join(err, s.Close())
	}
	return s, nil
}

// makeDirectory creates the directory and, atomically, its file.
func (cfg *Config) makeDirectory() error {
	if err := os.MkdirAll(cfg.Dir, 0o700); err != nil {
		return err
	}

	path := filepath.Join(cfg.Dir, dbName)
	unfinished := path + ".new"
	// An unfinished file is safe to delete, because a node votes only with a finished one.
	if err := os.Remove(unfinished); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}

	s, err := cfg.openFile(unfinished)
	if err != nil {
		return err
	}
	err = errors.Join(cfg.bootstrapStore(s), s.Set(keyOwner, []byte(owner(cfg.Cluster, cfg.Self))), s.Close())
	if err != nil {
		return err
	}

	if err := os.Rename(unfinished, path); err != nil {
		return err
	}
	return errors.Join(SyncDir(cfg.Dir), SyncDir(filepath.Dir(cfg.Dir)))
}

// SyncDir fsyncs a directory, so that its entries survive a power loss.
func SyncDir(dir string) error {
	d, err := os.Open(dir)
	if err != nil {
		return err
	}
	return errors.Join(d.Sync(), d.Close())
}
