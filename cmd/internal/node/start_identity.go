package node

import (
	"cmp"
	"errors"
	"fmt"
	"math"
	"math/rand/v2"

	"pipelinedht/cmd/internal/member"
	"pipelinedht/cmd/internal/node/datadir"
	"pipelinedht/cmd/internal/shell"
	"pipelinedht/partition"
	"pipelinedht/partition/admin"
)

// randomID returns a random, nonzero ID.
func randomID() uint64 { return 1 + rand.Uint64N(math.MaxUint64) }

// Errors of Open for a data directory that this node cannot use.
var (
	ErrOtherName     = errors.New("the data directory belongs to another node")
	ErrOtherSettings = errors.New("the data directory belongs to a cluster with other settings")
)

// loadState adopts the node's stored identity or, if the store is new, creates one in a new cluster. It stores the new
// incarnation, the number that identifies this start, before any message carries it.
func (n *Node) loadState(s datadir.State, found bool) error {
	name, err := n.cfg.resolveName(s.Name)
	if err != nil {
		return err
	}
	n.cfg.Name = name
	n.log = n.cfg.Logger.With("name", name)

	if !found {
		if err := datadir.CheckNeverStarted(n.cfg.DataDir); err != nil {
			return err
		}
		return n.state.Update(func(s *datadir.State) {
			s.Name = n.cfg.Name
			s.LastGeneration = 1
			s.Membership = newCluster(n.clock, 1, n.cfg.settings(), member.Bootstrap{})
		})
	}

	differsFrom := func(settings partition.Settings) bool {
		return s.Name != n.cfg.Name || n.cfg.checkSettings(settings) != nil
	}
	if differsFrom(s.Membership.Settings) {
		had, isUnused := datadir.UnusedSettings(n.cfg.DataDir, n.store, s)
		if isUnused && differsFrom(had) { // compare again, because dht config may have changed the stored settings
			return n.replaceUnusedCluster(s, had)
		}
	}

	if s.Name != n.cfg.Name {
		return fmt.Errorf("%w: start it with --name %s, or give another --data-dir", ErrOtherName, shell.Quote(s.Name))
	}
	if err := n.cfg.checkState(s); err != nil {
		return fmt.Errorf("%w: %w", ErrOtherSettings, err)
	}
	if err := datadir.CheckRaft(n.cfg.DataDir, s.Membership); err != nil {
		return err
	}

	n.state.Set(s)
	return n.state.Update(func(s *datadir.State) {
		s.Membership.RaiseIncarnation()
		if s.Join != nil {
			join := *s.Join
			join.Membership.RaiseIncarnation()
			join.Address = n.port.address
			s.Join = &join
		}
	})
}

// replaceUnusedCluster replaces a single-node cluster that was never used, such as the one started by installing the system
// package. Settings that the command line omits keep their previous values.
func (n *Node) replaceUnusedCluster(s datadir.State, had partition.Settings) error {
	given := n.cfg
	given.Cluster = cmp.Or(given.Cluster, had.Name)
	given.Partitions = cmp.Or(given.Partitions, had.Partitions)
	given.Replicas = cmp.Or(given.Replicas, had.Replicas)
	given.Missing = cmp.Or(given.Missing, admin.MissingStatus(had))

	unused := s.Membership.Generation
	s.Name = n.cfg.Name
	s.LastGeneration++
	s.Membership = newCluster(n.clock, s.LastGeneration, given.settings(), member.Bootstrap{})
	if err := n.store.DropGeneration(unused, s.Meta()); err != nil {
		return fmt.Errorf("cannot store the node's new settings: %w", err)
	}

	n.state.Set(s)
	n.log.Info("this node has never stored a key or had a peer, so it adopts the name and settings that it was started with",
		"partitions", given.Partitions, "replicas", given.Replicas)
	return nil
}

// checkState rejects flags whose cluster name or partition count differs from the stored state. The other settings may
// have changed since the state was stored, so confirmSettings checks them.
func (c Config) checkState(s datadir.State) error {
	c.Replicas, c.Missing = 0, 0
	return c.checkSettings(s.Membership.Settings)
}
