package fsm

import (
	"errors"
	"fmt"
	"io"
	"math"
	"os"
	"path/filepath"

	"github.com/hashicorp/raft"

	"pipelinedht/fsm/raftfix"
	"pipelinedht/partition"
	"pipelinedht/partition/legacy"
)

// legacyCommand is a command converted from the legacy format (release 0.1.0). It is executed by that release's
// rules: see legacy.Plan. Its kind in the log has legacyKindPrefix, so that a release without those rules finds an
// unknown command, and exits.
type legacyCommand struct{ command }

const legacyKindPrefix = "first release: "

// ConvertFirst converts a legacy (release 0.1.0) Raft directory, writing the result to a new directory and leaving the
// original unchanged. The entries, the vote and the snapshot are converted one for one, so nodes that convert at
// different times have the same log, and continue as the same cluster. m is the map after the last entry, or nil if
// there is none.
func ConvertFirst(from, to string, fatal func(error)) (m *partition.Map, err error) {
	// Opening Raft's files modifies them, so work on a copy.
	copied := filepath.Join(to, "old")
	if err := os.CopyFS(copied, os.DirFS(from)); err != nil {
		return nil, err
	}

	src, err := raftfix.OpenStore(filepath.Join(copied, dbName), fatal)
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, src.Close(), os.RemoveAll(copied), SyncDir(to)) }()

	dst, err := raftfix.OpenStore(filepath.Join(to, dbName), fatal)
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, dst.Close()) }()

	if err := convertStableStore(src, dst); err != nil {
		return nil, err
	}
	if err := convertSnapshot(copied, src, dst); err != nil {
		return nil, err
	}
	if err := convertLog(src, dst); err != nil {
		return nil, err
	}

	record, err := inspect(dst)
	return record.Map, err
}

// convertStableStore copies Raft's term and vote, and writes the owner of the directory.
func convertStableStore(src, dst *raftfix.Store) error {
	for _, key := range []string{"CurrentTerm", "LastVoteTerm", "LastVoteCand"} {
		value, err := src.Get([]byte(key))
		if err == nil {
			err = dst.Set([]byte(key), value)
		}
		if err != nil && !errors.Is(err, raftfix.ErrNotFound) {
			return err
		}
	}

	identity, err := src.Get([]byte("identity"))
	if err != nil {
		return err
	}
	cluster, node, err := legacy.Owner(identity)
	if err != nil {
		return err
	}
	return dst.Set(keyOwner, []byte(owner(cluster, node)))
}

// convertSnapshot converts the newest readable snapshot, if any. The log must continue from it without a gap.
func convertSnapshot(dir string, log, dst *raftfix.Store) error {
	snapshots, err := raft.NewFileSnapshotStore(dir, math.MaxInt, io.Discard) // the retention count also limits List
	if err != nil {
		return err
	}
	list, err := snapshots.List()
	if err != nil {
		return err
	}

	var errs []error
	for _, meta := range list {
		s, err := readLegacySnapshot(snapshots, meta.ID)
		if err != nil {
			errs = append(errs, err)
			continue
		}
		if err := checkGap(log, meta.Index, list[0].Index); err != nil {
			return errors.Join(append(errs, err)...)
		}

		sink, err := dst.Create(meta.Version, meta.Index, meta.Term, meta.Configuration, meta.ConfigurationIndex, nil)
		if err == nil {
			_, err = sink.Write(seal(s))
		}
		if err != nil {
			return err
		}
		return sink.Close()
	}

	// No snapshot is readable, so the log must be complete.
	newest := uint64(0)
	if len(list) > 0 {
		newest = list[0].Index
	}
	if err := checkGap(log, 0, newest); err != nil {
		return errors.Join(append(errs, err)...)
	}
	return nil
}

// checkGap returns ErrCorrupt if Raft entries are missing. The snapshot in use ends at index upto, and the log must
// continue from there without a gap. Together they must reach index newest, the end of the newest snapshot, which may
// itself be unreadable.
func checkGap(log *raftfix.Store, upto, newest uint64) error {
	first, err := log.FirstIndex()
	if err != nil {
		return err
	}
	last, err := log.LastIndex()
	if err == nil && (first > upto+1 || max(last, upto) < newest) {
		err = fmt.Errorf("%w (the log has entries %d to %d, but the newest readable snapshot ends at entry %d)",
			ErrCorrupt, first, last, upto)
	}
	return err
}

func readLegacySnapshot(snapshots raft.SnapshotStore, id string) (*legacy.State, error) {
	_, content, err := snapshots.Open(id)
	if err != nil {
		return nil, err
	}

	b, err := io.ReadAll(content)
	if err = errors.Join(err, content.Close()); err != nil {
		return nil, err
	}

	s, err := legacy.ReadState(b)
	if err != nil {
		return nil, fmt.Errorf("snapshot %s: %w", id, err)
	}
	return s, nil
}

// convertLog converts all entries. Some may be uncommitted, but this node has acknowledged them.
func convertLog(src, dst *raftfix.Store) error {
	first, err := src.FirstIndex()
	if err != nil {
		return err
	}
	last, err := src.LastIndex()
	if err != nil || last == 0 {
		return err
	}

	entries := make([]*raft.Log, last-first+1)
	for i := range entries {
		e := new(raft.Log)
		if err := src.GetLog(first+uint64(i), e); err != nil {
			return err
		}

		if e.Type == raft.LogCommand {
			c, err := legacy.ReadCommand(e.Data)
			if err != nil {
				return fmt.Errorf("log entry %d: %w", e.Index, err)
			}
			h := header{Proposer: c.Proposer, Incarnation: c.Incarnation, Number: c.Number}
			e.Data = seal(entry{header: h, Kind: legacyKindPrefix + c.Kind, Command: marshal(c.Fields)})
		}
		entries[i] = e
	}
	return dst.StoreLogs(entries)
}
