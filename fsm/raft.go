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

// Raft is this node's part in the cluster's Raft group, and its view of the map.
type Raft struct {
	cfg      Config
	recorded *partition.Map // see Recorded
	log      *slog.Logger
	machine  *machine
	store    *raftfix.Store
	raft     *raftfix.Raft

	leaderChanged notify.Signal // when this node hears of another leader, or its own role changes
	stopping      stopping

	// proposeLock has one element while a proposal is under way. It guards number, the number of the last proposal.
	proposeLock chan struct{}
	lastNumber  uint64

	ctx          context.Context // ends with Close
	cancel       context.CancelCauseFunc
	observer     *raft.Observer
	observations chan raft.Observation // buffer of 1, because it only wakes the reader
	wg           sync.WaitGroup
	closeOnce    sync.Once
	closeErr     error
	// storeMu is held by Inspect, so that Close does not close the store meanwhile.
	storeMu sync.RWMutex
	closed  bool
}

// Open starts the node. If Dir has a state, the node goes on from it. Otherwise it starts as the first node
// of a new cluster, or waits until its leader adds it. Errors are ErrLocked, ErrForeign, ErrNewerFormat,
// ErrDamaged, ErrInvalid and errors of the file system.
func Open(cfg Config) (*Raft, error) {
	store, err := cfg.openStore()
	if err != nil {
		return nil, fmt.Errorf("raft store: %w", err)
	}
	return open(cfg, store)
}

func open(cfg Config, store *raftfix.Store) (*Raft, error) {
	record, _ := inspect(store) // Start reports what is damaged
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

// Close stops everything that Open started and waits for it. Proposals under way end with ErrClosed. It may
// be called more than once.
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

// Map returns the map as this node has applied it, or nil until there is one. It may be older than other
// nodes' maps. Until Up returns it may also be older than the one this node had before it was restarted.
func (r *Raft) Map() *partition.Map { return r.machine.published.Load() }

// Recorded returns the map as this node's log had it when the node started, or nil if there was none. The
// cluster may never have agreed on its last changes. It helps to find a leader.
func (r *Raft) Recorded() *partition.Map { return r.recorded }

// Watch returns a channel that is closed at the next change of the map. Take it before Map.
func (r *Raft) Watch() <-chan struct{} { return r.machine.mapChanged.Next() }

// WaitFor returns the first map that is as wanted. It begins with the present one. An error is ctx's cause,
// or ErrClosed.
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

// WaitUntil returns nil as soon as holds is true. It calls holds at once, and again whenever the map or the leader has
// changed. It fails like WaitFor.
func (r *Raft) WaitUntil(ctx context.Context, cond func() bool) error {
	for {
		mapChanged, leaderChanged := r.Watch(), r.leaderChanged.Next()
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

func (r *Raft) Leader() (partition.NodeID, bool) {
	_, id := r.raft.LeaderWithID()
	if id == "" {
		return 0, false
	}
	n, err := partition.ParseNodeID(string(id))
	return n, err == nil
}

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

// awaitLeaderChange waits for a change of leader or for d to pass. It returns an error if ctx ends or this Raft is closed.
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
