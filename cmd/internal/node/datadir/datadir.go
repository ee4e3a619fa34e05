// Package datadir defines the layout of a node's data directory and the state that a node resumes from after a crash.
// It also converts directories in the legacy format. An empty path means an in-memory node.
package datadir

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

// Errors for a data directory that no node can start with.
var (
	ErrOtherFormat = errors.New("the data directory was written by another release of this program: run that release")
	ErrNoRaft      = errors.New("the Raft directory (with this node's Raft votes) is missing")
	ErrNoStore     = errors.New("the store is missing or empty, though the node has run before")
)

// dataPath returns the path of name in the data directory, or "" if the node runs in memory.
func dataPath(dataDir, name string) string {
	if dataDir == "" {
		return ""
	}
	return filepath.Join(dataDir, name)
}

func StoreDir(dataDir string) string { return dataPath(dataDir, storeName) }

func RaftDir(dataDir string, g storage.Generation) string {
	return dataPath(dataDir, fmt.Sprintf("%s%d", raftPrefix, g))
}

// Create creates the data directory, unless it exists.
func Create(dir string) error {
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

// CheckNeverStarted is called when the store is empty. It returns ErrNoStore if a Raft directory shows that the node
// has run before.
func CheckNeverStarted(dataDir string) error {
	left, err := RaftGenerations(dataDir)
	if err == nil && len(left) > 0 {
		err = fmt.Errorf("%w (%s is from an earlier run)", ErrNoStore, RaftDir(dataDir, left[0]))
	}
	return err
}

// CheckRaft fails if the membership's Raft directory is gone: without its votes the node could vote twice.
func CheckRaft(dataDir string, r member.Record) error {
	if dataDir == "" || !r.HasRaft {
		return nil
	}
	dir := RaftDir(dataDir, r.Generation)
	if found, err := fsm.Exists(dir); err != nil || found {
		return err
	}
	return fmt.Errorf("%w: %s", ErrNoRaft, dir)
}

// RaftGenerations returns the generation (membership number) of each Raft directory in dataDir.
func RaftGenerations(dataDir string) ([]storage.Generation, error) {
	if dataDir == "" {
		return nil, nil
	}

	entries, err := os.ReadDir(dataDir)
	if err != nil {
		return nil, fmt.Errorf("cannot read the data directory: %w", err)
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
