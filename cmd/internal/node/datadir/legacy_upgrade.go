package datadir

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"

	"github.com/cockroachdb/pebble/v2/vfs"

	"pipelinedht/fsm"
	"pipelinedht/partition"
	"pipelinedht/partition/legacy"
	"pipelinedht/partition/storage"
)

// A data directory in the legacy format (release 0.1.0) is converted when a node starts with it. The node stays
// the same member of the same cluster, with the same replicas, logs and votes. So the nodes of a cluster need not
// wait for each other: each catches up in the usual way.
//
// The new files are written beside the old ones, which are only read. Then the two are swapped. Each step is one
// rename, and a restart resumes after the last one:
//
//	converting/  the new files, unfinished. A restart starts over.
//	converted/   the new files, complete. The old ones are being moved to first-release/.
//	in-place/    the new files, being moved to where the old ones were.
const (
	convertingName = "converting"
	convertedName  = "converted"
	inPlaceName    = "in-place"
	oldFilesName   = "first-release"
	lockName       = "converting.lock"
)

// errOldFilesExist means that a conversion would overwrite the old files that an earlier conversion kept for a
// rollback.
var errOldFilesExist = errors.New("this directory holds the old files of an earlier conversion: move it away; nothing was changed")

// errOnlyReplica means that a corrupt replica cannot be rebuilt from another node.
var errOnlyReplica = errors.New("part of the data is corrupt, and no other node has it; nothing was changed: " +
	"restore a backup of the data directory, or start the old release on this directory and copy the readable keys to a new node")

func exists(dir, name string) bool {
	_, err := os.Stat(filepath.Join(dir, name))
	return err == nil
}

// UpgradeLegacy converts dir if it is in the legacy format. o has the store's options, without Dir.
func UpgradeLegacy(dir string, o storage.Options) error {
	if o.FS == nil {
		o.FS = vfs.Default
	}

	isLegacy, err := storage.IsLegacy(o.FS, StoreDir(dir))
	if err != nil || (!isLegacy && !exists(dir, convertedName) && !exists(dir, inPlaceName)) {
		return err
	}

	lock, err := storage.Lock(o.FS, filepath.Join(dir, lockName))
	if err != nil {
		return fmt.Errorf("cannot convert the data of the first release: %w", err)
	}
	defer func() {
		lock.Close()
		os.Remove(filepath.Join(dir, lockName))
	}()

	if isLegacy && exists(dir, convertedName) && !hasMoved(dir) {
		// An earlier conversion stopped before moving any files. Its output may be stale, because the old release may
		// have run since.
		if err := dropConverted(dir); err != nil {
			return err
		}
	}

	if !exists(dir, convertedName) && !exists(dir, inPlaceName) {
		if err := writeConverted(dir, o); err != nil {
			return errors.Join(fmt.Errorf("cannot convert the data of the first release: %w", err),
				os.RemoveAll(filepath.Join(dir, convertingName)))
		}
	}

	if err := swapFiles(dir); err != nil {
		if isLegacy && !hasMoved(dir) {
			err = errors.Join(err, dropConverted(dir))
		}
		return fmt.Errorf("cannot move the converted data into place: %w", err)
	}

	oldFiles := filepath.Join(dir, oldFilesName)
	o.Logger.Warn("the data directory of the first release was converted, and the old files are kept: "+
		"delete them when you no longer need them; to downgrade, stop all nodes, put the old files back where they were, "+
		"and start the old release (this loses all writes since the conversion)", "old_files", oldFiles)
	return nil
}

// hasMoved reports whether any of the old files are in first-release/.
func hasMoved(dir string) bool {
	moved, err := os.ReadDir(filepath.Join(dir, oldFilesName))
	return len(moved) > 0 || (err != nil && !errors.Is(err, fs.ErrNotExist))
}

// dropConverted deletes the converted files. It must not be called once any old file has been moved.
func dropConverted(dir string) error {
	if err := os.Remove(filepath.Join(dir, oldFilesName)); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return os.RemoveAll(filepath.Join(dir, convertedName))
}

func writeConverted(dir string, o storage.Options) error {
	if exists(dir, oldFilesName) {
		return fmt.Errorf("%s: %w", filepath.Join(dir, oldFilesName), errOldFilesExist)
	}
	newDir := filepath.Join(dir, convertingName)
	if err := errors.Join(os.RemoveAll(newDir), os.Mkdir(newDir, 0o700)); err != nil {
		return err
	}

	o.Logger.Info("converting the data of the first release", "dir", dir)
	o.Dir = StoreDir(newDir)
	var s State
	damaged, err := storage.ConvertLegacy(StoreDir(dir), o, s.convertMeta)
	if err != nil {
		return err
	}

	if s.Membership.Generation == 0 { // the first start was cut short, or the state is lost
		if err := CheckNeverStarted(dir); err != nil {
			return err
		}
	}

	m, err := convertRaft(dir, newDir, s.Membership.Generation, o.Fatal)
	if err != nil {
		return err
	}
	if s.Join != nil {
		if _, err := convertRaft(dir, newDir, s.Join.Membership.Generation, o.Fatal); err != nil {
			return err
		}
	}

	for _, d := range damaged {
		if d.Generation != s.Membership.Generation || !hasOtherReplica(m, d.Partition, s.Membership.Node) {
			return fmt.Errorf("partition %d: %w (%w)", d.Partition, errOnlyReplica, d.Err)
		}
		o.Logger.Error("a replica in the old files is corrupt: it will be rebuilt from another node, so keep the other nodes running",
			"partition", d.Partition, "error", d.Err)
	}

	if err := fsm.SyncDir(newDir); err != nil {
		return err
	}
	return renameSynced(newDir, filepath.Join(dir, convertedName))
}

// convertRaft converts the Raft directory of a generation, if there is one, and returns its latest map or nil. It is
// called only for the generations in the node's state. Other directories are unused, and may be half deleted.
func convertRaft(dir, newDir string, g storage.Generation, fatal func(error)) (*partition.Map, error) {
	from := RaftDir(dir, g)
	if found, err := fsm.Exists(from); err != nil || !found {
		return nil, err
	}
	m, err := fsm.ConvertFirst(from, RaftDir(newDir, g), fatal)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", from, err)
	}
	return m, nil
}

// hasOtherReplica reports whether a node other than self has an in-sync replica of p.
func hasOtherReplica(m *partition.Map, p partition.ID, self partition.NodeID) bool {
	return m != nil && int(p) < len(m.Rows) &&
		slices.ContainsFunc(m.Rows[p].InSync, func(id partition.NodeID) bool { return id != self })
}

// renameSynced renames a directory so that the new name survives a power loss.
func renameSynced(from, to string) error {
	if err := os.Rename(from, to); err != nil {
		return err
	}
	return fsm.SyncDir(filepath.Dir(to))
}

// convertMeta converts the metadata entry that holds the node's state, and also decodes it into s. It drops all other
// entries, because they duplicate Raft's log.
func (s *State) convertMeta(name string, value []byte) ([]byte, error) {
	if name != stateKey {
		return nil, nil
	}
	if err := json.Unmarshal(legacy.NodeState(value), s); err != nil {
		return nil, fmt.Errorf("%w: the node's state: %w", legacy.ErrCorrupt, err)
	}
	s.Legacy = true
	return s.Meta()[stateKey], nil
}

// swapFiles moves the old files away, unless that is done, and puts the new ones in their place.
func swapFiles(dir string) error {
	oldFiles := filepath.Join(dir, oldFilesName)
	inPlace := filepath.Join(dir, inPlaceName)
	if !exists(dir, inPlaceName) {
		if err := os.Mkdir(oldFiles, 0o700); err != nil && !errors.Is(err, fs.ErrExist) {
			return err
		}
		if err := moveAll(dir, oldFiles); err != nil {
			return err
		}
		if err := renameSynced(filepath.Join(dir, convertedName), inPlace); err != nil {
			return err
		}
	}

	if err := moveAll(inPlace, dir); err != nil {
		return err
	}
	return errors.Join(os.Remove(inPlace), fsm.SyncDir(dir))
}

// moveAll moves the store and the Raft directories. The store comes first: it may be a mount point, which cannot be
// moved, and then nothing has changed yet.
func moveAll(from, to string) error {
	entries, err := os.ReadDir(from)
	if err != nil {
		return err
	}

	names := []string{storeName}
	for _, e := range entries {
		if strings.HasPrefix(e.Name(), raftPrefix) {
			names = append(names, e.Name())
		}
	}

	for _, name := range names {
		if !exists(from, name) {
			continue // it was moved before a crash
		}

		err := os.Rename(filepath.Join(from, name), filepath.Join(to, name))
		if errors.Is(err, syscall.EBUSY) {
			err = fmt.Errorf("%w: if %s is a mount point, copy its files into an ordinary directory of that name", err, name)
		}
		if err != nil {
			return err
		}
	}

	return errors.Join(fsm.SyncDir(to), fsm.SyncDir(from))
}
