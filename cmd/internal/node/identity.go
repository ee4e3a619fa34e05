package node

import (
	"errors"
	"fmt"
	"log/slog"
	"math"
	"math/rand/v2"

	"pipelinedht/cmd/internal/member"
	"pipelinedht/cmd/internal/node/datadir"
	"pipelinedht/cmd/internal/shell"
	"pipelinedht/partition"
)

// randomID returns a random, nonzero ID.
func randomID() uint64 { return 1 + rand.Uint64N(math.MaxUint64) }

// Errors of Open for a data directory that this node cannot use.
var (
	ErrOtherName     = errors.New("the data directory belongs to another node")
	ErrOtherSettings = errors.New("the data directory belongs to a cluster with other settings")
)

// loadState adopts the stored identity, or creates one in a new cluster if the store is new. The new incarnation is
// stored before anything is sent under it.
func (n *Node) loadState(s datadir.State, found bool) error {
	name, err := n.cfg.resolveName(s.Name)
	if err != nil {
		return err
	}
	n.cfg.Name, n.log = name, n.cfg.Logger.With("name", name)
	if !found {
		if err := datadir.CheckNeverStarted(n.cfg.DataDir); err != nil {
			return err
		}
		return n.state.Update(func(s *datadir.State) {
			s.Name = n.cfg.Name
			s.LastGeneration = 1
			s.IgnoresComments = n.cfg.Level >= partition.CommentLevel
			s.Membership = newCluster(n.clock, 1, n.cfg.settings(), member.Bootstrap{})
		})
	}
	if s.Name != n.cfg.Name {
		return fmt.Errorf("%w: start it with --name %s, or give another --data-dir", ErrOtherName, shell.Quote(s.Name))
	}
	if err := n.cfg.checkState(s, n.log); err != nil {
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

// checkState refuses a command line that wants another name or number of partitions than the node's cluster
// has. The other settings may have changed since the state was stored: see confirmSettings.
func (c Config) checkState(s datadir.State, log *slog.Logger) error {
	if s.Legacy {
		given := Config{Replicas: c.Replicas, Partitions: c.Partitions}
		if err := given.checkSettings(s.Membership.Settings); err != nil {
			log.Warn("the cluster's settings override those of the command line", "reason", err.Error())
		}
	}
	c = c.enforced(s)
	c.Replicas, c.Missing = 0, 0
	return c.checkSettings(s.Membership.Settings)
}

// enforced returns c without the settings that need not match the cluster's. In release e3f02f1 these flags applied
// only to clusters that the node bootstrapped. So for a directory of that release, a mismatch is only logged.
func (c Config) enforced(s datadir.State) Config {
	if s.Legacy {
		c.Replicas, c.Partitions = 0, 0
	}
	return c
}
