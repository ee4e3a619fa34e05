package node

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"pipelinedht/cmd/internal/member"
	"pipelinedht/fsm"
	"pipelinedht/partition/storage"
)

// The data directory of a node:
//
//	store     keys, values, the replicas' logs, and this node's state
//	raft-G    Raft's state of the membership with generation G
const (
	storeName  = "store"
	raftPrefix = "raft-"
)

// dataPath returns the path of name in the data directory, or "" if the node runs in memory.
func dataPath(dataDir, name string) string {
	if dataDir == "" {
		return ""
	}
	return filepath.Join(dataDir, name)
}

func storeDir(dataDir string) string { return dataPath(dataDir, storeName) }

func raftDir(dataDir string, g storage.Generation) string {
	return dataPath(dataDir, fmt.Sprintf("%s%d", raftPrefix, g))
}

func makeDataDir(dir string) error {
	if dir == "" {
		return nil
	}
	info, err := os.Stat(dir)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		err = makeDir(dir)
	case err == nil && !info.IsDir():
		err = storage.ErrNotDirectory
	}
	if err != nil {
		return fmt.Errorf("data directory %s: %w", dir, err)
	}
	return nil
}

// makeDir is like os.MkdirAll, but syncs, so that the directories survive a power loss.
func makeDir(dir string) error {
	parent := filepath.Dir(dir)
	if _, err := os.Stat(parent); errors.Is(err, fs.ErrNotExist) && parent != dir {
		if err := makeDir(parent); err != nil {
			return err
		}
	}
	if err := os.Mkdir(dir, 0o700); err != nil && !errors.Is(err, fs.ErrExist) {
		return err
	}
	return fsm.SyncDir(parent)
}

// checkNeverStarted is for an empty store. It fails if a Raft directory shows that the node has run before.
func checkNeverStarted(dataDir string) error {
	left, err := raftDirs(dataDir)
	if err == nil && len(left) > 0 {
		err = fmt.Errorf("%w: there is %s", ErrNoStore, raftDir(dataDir, left[0]))
	}
	return err
}

// checkRaft fails if the membership's Raft directory is gone: without its votes the node could vote twice.
func checkRaft(dataDir string, r member.Record) error {
	if dataDir == "" || !r.HasRaft {
		return nil
	}
	dir := raftDir(dataDir, r.Generation)
	if found, err := fsm.Exists(dir); err != nil || found {
		return err
	}
	return fmt.Errorf("%w: %s", ErrNoRaft, dir)
}

func raftDirs(dataDir string) ([]storage.Generation, error) {
	if dataDir == "" {
		return nil, nil
	}
	entries, err := os.ReadDir(dataDir)
	if err != nil {
		return nil, fmt.Errorf("read the data directory: %w", err)
	}
	var all []storage.Generation
	for _, e := range entries {
		var g storage.Generation
		if _, err := fmt.Sscanf(e.Name(), raftPrefix+"%d", &g); err == nil {
			all = append(all, g)
		}
	}
	return all, nil
}

// deleteOldRaft deletes the Raft directories of former memberships that a crash has left behind.
func (n *Node) deleteOldRaft() error {
	all, err := raftDirs(n.cfg.DataDir)
	for _, g := range all {
		if s := n.state.get(); g != s.Membership.Generation && (s.Join == nil || g != s.Join.Membership.Generation) {
			n.deleteRaft(g)
		}
	}
	return err
}

// deleteRaft deletes the Raft directory of a former membership. A failure is harmless: generations are never
// reused, and the next start retries.
func (n *Node) deleteRaft(g storage.Generation) {
	if err := os.RemoveAll(raftDir(n.cfg.DataDir, g)); err != nil {
		n.log.Warn("delete an old Raft directory", "error", err)
	}
}
