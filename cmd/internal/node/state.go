package node

import (
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"math"
	"math/rand/v2"
	"sync/atomic"

	"pipelinedht/cmd/internal/importer"
	"pipelinedht/cmd/internal/member"
	"pipelinedht/cmd/internal/shell"
	"pipelinedht/partition"
	"pipelinedht/partition/storage"
)

// stateKey is the metadata key of the state, as JSON.
const stateKey = "node"

// stateFormat is written with the state. It changes when a release cannot read what another one wrote.
const stateFormat = 3

// state is what a node must know after a crash: its identity, and any unfinished join, import or leave. It is written
// whole, in one synced batch, so each step of a join or leave is atomic.
type state struct {
	Format int    `json:"format"`
	Name   string `json:"name"`
	// LastGeneration is the highest one in use so far; none is ever used twice.
	LastGeneration storage.Generation `json:"last_generation"`
	Membership     member.Record      `json:"membership"` // the current one
	Join           *joinIntent        `json:"join,omitempty"`
	Import         *importer.Intent   `json:"import,omitempty"`
	Leave          *leaveIntent       `json:"leave,omitempty"`
	// Recovered are the clusters that a recovery with this node's data has abandoned. If their nodes return later,
	// they are told so.
	Recovered []partition.ClusterID `json:"recovered,omitempty"`
	// Founded is the cluster that this node has bootstrapped under --bootstrap-expect, if any.
	Founded partition.ClusterID `json:"founded,omitempty"`
	// Legacy is true if the directory was upgraded from the legacy format. See Config.enforced.
	Legacy bool `json:"first_release,omitempty"`
}

// joinIntent is an unfinished join. The other cluster may already have added the new node ID as a peer.
type joinIntent struct {
	ID         uint64        `json:"id"` // the other cluster adds it once, or never again after an abort
	Membership member.Record `json:"membership"`
	Name       string        `json:"name"`
	Address    string        `json:"address"`
	Zone       string        `json:"zone,omitempty"` // see Config.zoneIn
	// Stamp is the join's timestamp S, from the other cluster's clock. From AddPeer on, that cluster assigns
	// timestamps above S, and imported records get at most S. So each write after the join wins over the import.
	Stamp    partition.Stamp `json:"stamp"`
	Contacts []string        `json:"contacts"` // addresses of the other cluster's peers
}

// leaveIntent is an unfinished leave.
type leaveIntent struct {
	Keep  []partition.ID `json:"keep"`            // partitions whose replicas the node keeps
	Alone bool           `json:"alone,omitempty"` // the node will be used alone; see departed
}

func (s state) meta() map[string][]byte {
	s.Format = stateFormat
	b, err := json.Marshal(s)
	if err != nil {
		panic(fmt.Sprintf("state %+v has no JSON form: %v", s, err))
	}
	return map[string][]byte{stateKey: b}
}

// randomID returns a random, nonzero ID.
func randomID() uint64 { return 1 + rand.Uint64N(math.MaxUint64) }

// Errors of Open for a data directory that this node cannot use.
var (
	ErrOtherFormat   = errors.New("the data directory was written by another release of this program: run that release")
	ErrOtherName     = errors.New("the data directory belongs to another node")
	ErrOtherSettings = errors.New("the data directory belongs to a cluster with other settings")
	ErrNoRaft        = errors.New("the Raft directory is missing, and with it the node's votes: " +
		"restore it, or, where the cluster has other members, start with an empty data directory and join them, " +
		"else see dht raft recover --help")
	ErrNoStore = errors.New("the store is missing or empty, though the node has run before: restore it, or, where the " +
		"cluster has other members, empty the data directory, start the node under its name and let it join them")
)

// loadState adopts the stored identity, or creates one in a new cluster if the store is new. The new incarnation is
// stored before anything is sent under it.
func (n *Node) loadState(s state, found bool) error {
	name, err := n.cfg.resolveName(s.Name)
	if err != nil {
		return err
	}
	n.cfg.Name, n.log = name, n.cfg.Logger.With("name", name)
	if !found {
		if err := checkNeverStarted(n.cfg.DataDir); err != nil {
			return err
		}
		return n.state.update(func(s *state) {
			s.Name = n.cfg.Name
			s.LastGeneration = 1
			s.Membership = newCluster(n.clock, 1, n.cfg.settings(), member.Bootstrap{})
		})
	}
	if s.Name != n.cfg.Name {
		return fmt.Errorf("%w: start it with --name %s, or give another --data-dir", ErrOtherName, shell.Quote(s.Name))
	}
	if err := n.cfg.checkState(s, n.log); err != nil {
		return fmt.Errorf("%w: %w", ErrOtherSettings, err)
	}
	if err := checkRaft(n.cfg.DataDir, s.Membership); err != nil {
		return err
	}
	n.state.set(s)
	return n.state.update(func(s *state) {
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
func (c Config) checkState(s state, log *slog.Logger) error {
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
func (c Config) enforced(s state) Config {
	if s.Legacy {
		c.Replicas, c.Partitions = 0, 0
	}
	return c
}

// readState reads the state. found is false if the store is new.
func readState(store *storage.Store) (s state, found bool, err error) {
	text, found, err := store.Meta(stateKey)
	if err == nil && found {
		err = json.Unmarshal(text, &s)
	}
	if err != nil {
		return s, false, fmt.Errorf("read the node's state: %w", err)
	}
	if found && s.Format != stateFormat {
		return s, false, ErrOtherFormat
	}
	return s, found, nil
}

// stateStore keeps the node's state in the store's metadata, and caches it.
type stateStore struct {
	store   *storage.Store
	fatal   func(error)
	current atomic.Pointer[state] // nil before there is one
}

// update applies change, and stores the result before it becomes visible. If the store fails, so does the node.
func (st *stateStore) update(change func(*state)) error {
	s := st.get()
	change(&s)
	if err := st.store.SetMeta(s.meta()); err != nil {
		err = fmt.Errorf("store the node's state: %w", err)
		st.fatal(err)
		return err
	}
	st.set(s)
	return nil
}

func (st *stateStore) set(s state) { st.current.Store(&s) }

func (st *stateStore) get() (s state) {
	if saved := st.current.Load(); saved != nil {
		s = *saved
	}
	return s
}
