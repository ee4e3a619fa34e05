package fsm

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"pipelinedht/fsm/raftfix"
	"pipelinedht/partition"
	"pipelinedht/partition/notify"
)

// Raft is this node's member of the cluster's Raft group, and its view of the map.
type Raft struct {
	cfg      Config
	recorded *partition.Map // see Recorded
	log      *slog.Logger
	machine  *machine
	store    *raftfix.Store
	raft     *raftfix.Raft

	leaderChanged notify.Signal // fires when the known leader or this node's role changes
	stopping      stopping

	// proposeLock is a mutex whose waiters can be cancelled. It is held during a proposal, and guards lastNumber.
	proposeLock chan struct{}
	lastNumber  uint64

	ctx          context.Context // cancelled by Close
	cancel       context.CancelCauseFunc
	observer     *raft.Observer
	observations chan raft.Observation // buffer of 1, because it only wakes the reader
	wg           sync.WaitGroup
	closeOnce    sync.Once
	closeErr     error
	// storeMu keeps Close from closing the store during Inspect. It guards closed.
	storeMu sync.RWMutex
	closed  bool
}

// Open starts the Raft node. If cfg.Dir has a state, the node resumes from it. Otherwise it bootstraps a cluster, or
// waits until a leader adds it. Errors are ErrLocked, ErrForeign, ErrNewerFormat, ErrDamaged, ErrInvalid and those of
// the file system.
func Open(cfg Config) (*Raft, error) {
	store, err := cfg.openStore()
	if err != nil {
		return nil, fmt.Errorf("raft store: %w", err)
	}
	return open(cfg, store)
}

func open(cfg Config, store *raftfix.Store) (*Raft, error) {
	store.WrapCommit = cfg.WrapCommit
	record, _ := inspect(store) // raftfix.Start reports any damage
	machine := newMachine(cfg.Self, cfg.Incarnation, cfg.Fatal)
	inner, err := raftfix.Start(cfg.raftConfig(), machine, store, cfg.Streams)
	if err != nil {
		return nil, errors.Join(err, store.Close())
	}

	ctx, cancel := context.WithCancelCause(context.Background())
	r := &Raft{
		cfg:          cfg,
		recorded:     record.Map,
		log:          cfg.Logger,
		machine:      machine,
		store:        store,
		raft:         inner,
		stopping:     stopping{nodes: make(map[partition.NodeID]partition.Incarnation)},
		proposeLock:  make(chan struct{}, 1),
		ctx:          ctx,
		cancel:       cancel,
		observations: make(chan raft.Observation, 1),
	}

	r.observer = raft.NewObserver(r.observations, false, func(o *raft.Observation) bool {
		switch o.Data.(type) {
		case raft.LeaderObservation, raft.RaftState:
			return true
		}
		return false
	})
	r.raft.RegisterObserver(r.observer)

	r.wg.Go(r.observe)
	r.wg.Go(r.runLeader)
	r.wg.Go(r.checkReachable)
	r.wg.Go(r.announceCommits)
	r.wg.Go(r.compact)
	return r, nil
}

func (r *Raft) observe() {
	for {
		select {
		case <-r.observations:
			r.leaderChanged.Fire()
		case <-r.ctx.Done():
			return
		}
	}
}

// Close stops everything that Open started, and waits for it. Proposals in flight fail with ErrClosed. Close is
// idempotent.
func (r *Raft) Close() error {
	r.closeOnce.Do(func() {
		r.cancel(ErrClosed)
		r.raft.DeregisterObserver(r.observer)
		r.closeErr = r.raft.Close()
		r.wg.Wait()
		r.storeMu.Lock()
		defer r.storeMu.Unlock()
		r.closed = true
		r.closeErr = errors.Join(r.closeErr, r.store.Close())
	})
	return r.closeErr
}

// Map returns the latest map that this node has applied; nil until there is one. It may be older than other nodes'
// maps. Until Up returns, it may also be older than the one that this node had before its restart.
func (r *Raft) Map() *partition.Map { return r.machine.published.Load() }

// Recorded returns the map according to this node's log at Open; nil if there was none. Its last changes may never have
// been committed. It provides addresses at which to look for a leader.
func (r *Raft) Recorded() *partition.Map { return r.recorded }

// Watch returns a channel that is closed at the next change of the map. Call it before Map, to miss no change.
func (r *Raft) Watch() <-chan struct{} { return r.machine.mapChanged.Next() }

// WaitFor returns the first map that satisfies wanted, starting with the current one. The error is ctx's cause, or
// ErrClosed.
func (r *Raft) WaitFor(ctx context.Context, wanted func(*partition.Map) bool) (*partition.Map, error) {
	for {
		changed := r.Watch()
		if m := r.Map(); m != nil && wanted(m) {
			return m, nil
		}

		select {
		case <-changed:
		case <-ctx.Done():
			return nil, context.Cause(ctx)
		case <-r.ctx.Done():
			return nil, ErrClosed
		}
	}
}

// WaitUntil returns nil as soon as cond is true. It calls cond at once, and again after each change of the map or the
// leader. Unlike WaitFor, it therefore works while there is no map, or no quorum to change it. It fails like WaitFor.
func (r *Raft) WaitUntil(ctx context.Context, cond func() bool) error {
	for {
		mapChanged := r.Watch()
		leaderChanged := r.leaderChanged.Next()
		if cond() {
			return nil
		}

		select {
		case <-mapChanged:
		case <-leaderChanged:
		case <-ctx.Done():
			return context.Cause(ctx)
		case <-r.ctx.Done():
			return ErrClosed
		}
	}
}

// Leader returns the Raft leader, if this node knows one.
func (r *Raft) Leader() (partition.NodeID, bool) {
	_, id := r.raft.LeaderWithID()
	if id == "" {
		return 0, false
	}
	n, err := partition.ParseNodeID(string(id))
	return n, err == nil
}

// WriteStall returns how long the running write to Raft's file has taken, in whole seconds.
func (r *Raft) WriteStall() time.Duration { return r.store.WriteStall() }

// Verify is raftfix.Store.Verify.
func (r *Raft) Verify() error { return r.store.Verify() }

// SetStuck is raftfix.Raft.SetStuck.
func (r *Raft) SetStuck(isStuck bool) { r.raft.SetStuck(isStuck) }

func (r *Raft) isLeader() bool { return r.raft.State() == raft.Leader }

// servers returns Raft's latest configuration, committed or not.
func (r *Raft) servers() []server {
	var servers []server
	for _, s := range r.raft.GetConfiguration().Configuration().Servers {
		if id, err := partition.ParseNodeID(string(s.ID)); err == nil {
			servers = append(servers, server{id, s.Suffrage == raft.Voter})
		}
	}
	return servers
}

// countVoters also reports whether this node is a voter, and whether there are other servers.
func (r *Raft) countVoters() (voters int, isVoter, hasOthers bool) {
	for _, s := range r.servers() {
		if s.voter {
			voters++
		}
		if s.id == r.cfg.Self {
			isVoter = s.voter
		} else {
			hasOthers = true
		}
	}
	return voters, isVoter, hasOthers
}

// awaitLeaderChange waits for leaderChanged, for up to d. It returns an error if ctx ends or r is closed.
func (r *Raft) awaitLeaderChange(ctx context.Context, leaderChanged <-chan struct{}, d time.Duration) error {
	timer := time.NewTimer(d)
	defer timer.Stop()
	select {
	case <-leaderChanged:
	case <-timer.C:
	case <-ctx.Done():
		return context.Cause(ctx)
	case <-r.ctx.Done():
		return ErrClosed
	}
	return nil
}
