package fsm

import (
	"errors"
	"fmt"
	"io"
	"maps"
	"math/rand/v2"
	"slices"

	"github.com/hashicorp/raft"
)

// compact takes a snapshot whenever the applied commands have used up the snapshot budget. It runs until Close or
// fencing.
func (r *Raft) compact() {
	for {
		applied := r.machine.applied.Next()
		if r.machine.snapshotBudget.Load() < 0 || (r.cfg.ShortLog && r.Map() != nil) {
			r.raft.Snapshot() // Raft logs its error
		}
		select {
		case <-applied:
		case <-r.ctx.Done():
			return
		}
	}
}

// resetSnapshotBudget restarts the count towards the next snapshot. The budget is jittered, because all nodes would
// otherwise write their snapshots at the same moment.
func (m *machine) resetSnapshotBudget() {
	m.snapshotBudget.Store(snapshotThreshold/2 + rand.Int64N(snapshotThreshold/2))
}

// Snapshot implements raft.FSM. It returns a copy, which Raft persists while further commands are applied.
func (m *machine) Snapshot() (raft.FSMSnapshot, error) {
	if m.broken {
		return nil, errBroken
	}
	m.resetSnapshotBudget()
	m.mu.Lock()
	defer m.mu.Unlock()
	return &snapshot{State{
		Map: m.published.Load(), Last: maps.Clone(m.state.Last), LastBackup: m.state.LastBackup, BackupMarks: m.state.BackupMarks,
		BackupSchedules: m.state.BackupSchedules,
		Barred:          slices.Clone(m.state.Barred), Gone: slices.Clone(m.state.Gone), History: m.state.History, Founders: m.state.Founders,
	}}, nil
}

// Restore implements raft.FSM. An error leaves the state as it was.
func (m *machine) Restore(from io.ReadCloser) error {
	if m.broken {
		return errBroken
	}
	s, err := readState(from)
	if err != nil {
		return fmt.Errorf("snapshot: %w", err)
	}
	stored, err := m.snapshots.List() // Raft stores a snapshot before it restores it, and the store keeps only one
	if err != nil {
		return fmt.Errorf("snapshot: %w", err)
	}

	m.mu.Lock()
	defer m.mu.Unlock()
	m.state = s
	m.checksums = nil
	for _, meta := range stored {
		m.voters = votersOf(meta.Configuration)
		m.recordChecksumLocked(meta.Index)
	}
	m.publishLocked()
	return nil
}

// snapshot is an immutable copy of the State.
type snapshot struct{ State }

func (s *snapshot) Persist(sink raft.SnapshotSink) error {
	if _, err := sink.Write(seal(&s.State)); err != nil {
		return errors.Join(err, sink.Cancel())
	}
	return sink.Close()
}

func (*snapshot) Release() {}

func readState(from io.Reader) (*State, error) {
	s := new(State)
	b, err := io.ReadAll(from)
	if err == nil {
		err = unseal(b, s)
	}
	return s, err
}
