package fsm

import (
	"errors"
	"fmt"

	"github.com/hashicorp/raft"

	"pipelinedht/fsm/raftfix"
	"pipelinedht/partition"
)

// bootstrapStore seeds a new store if this node bootstraps a cluster. It writes a Raft configuration with this node as
// the only voter, and the bootstrap command. Raft commits both when the node elects itself.
func (cfg *Config) bootstrapStore(s *raftfix.Store) error {
	if cfg.Bootstrap == nil {
		return nil
	}

	first := &bootstrap{
		Cluster: cfg.Cluster, Settings: *cfg.Bootstrap, Timestamp: cfg.Timestamp, Level: cfg.Level, Name: cfg.Name, Address: cfg.Address,
		Zone: cfg.Zone, Weight: cfg.Weight, Recovery: cfg.Recovery,
	}
	h := header{Proposer: cfg.Self, Incarnation: cfg.Incarnation}
	if refusal := new(State).apply(h, first); refusal != 0 {
		return errors.Join(refusal, checkSettings(*cfg.Bootstrap))
	}

	id := serverID(cfg.Self)
	alone := raft.Configuration{Servers: []raft.Server{{Suffrage: raft.Voter, ID: id, Address: raft.ServerAddress(id)}}}
	if err := raft.BootstrapCluster(cfg.raftConfig(), s, s, s, nil, alone); err != nil {
		return err
	}
	return s.StoreLog(&raft.Log{Index: 2, Term: 1, Type: raft.LogCommand, Data: encodeCommand(h, first)})
}

// bootstrap is the first command of a log. It creates a cluster of one node.
type bootstrap struct {
	Cluster   partition.ClusterID `json:"Cluster"`
	Settings  partition.Settings  `json:"Settings"`
	Timestamp partition.Timestamp `json:"Stamp"`
	Level     partition.Level     `json:"Level"`
	Name      string              `json:"Name"`
	Address   string              `json:"Address"`
	Zone      string              `json:"Zone,omitempty"`
	Weight    int                 `json:"Weight,omitempty"`
	Recovery  *partition.Recovery `json:"Recovery,omitempty"`
}

// apply is reached only if the cluster already exists. State.bootstrap handles the first command.
func (*bootstrap) apply(*edit) Refusal { return ErrVoid }

// bootstrap creates the first map, in which the proposer has every partition.
func (s *State) bootstrap(h header, b *bootstrap) Refusal {
	if b.Cluster == 0 || h.Proposer == 0 || !validNameAndAddress(b.Name, b.Address) || checkSettings(b.Settings) != nil {
		return ErrInvalid
	}

	only := []partition.NodeID{h.Proposer}
	s.Map = &partition.Map{
		Cluster:   b.Cluster,
		Settings:  b.Settings,
		Version:   1,
		Level:     b.Level,
		Timestamp: b.Timestamp,
		Peers: []partition.Peer{{
			ID: h.Proposer, Name: b.Name, Address: b.Address, Incarnation: h.Incarnation, Level: b.Level, UpAt: 1,
			Zone: effectiveZone(b.Level, b.Zone, ""), Weight: effectiveWeight(b.Level, b.Weight, 0),
		}},
		Rows: make([]partition.Row, b.Settings.Partitions),
	}
	if b.Level >= partition.RecoveryLevel {
		s.Map.Recovery = b.Recovery
	}

	for i := range s.Map.Rows {
		s.Map.Rows[i] = partition.Row{Epoch: 1, Term: 1, Primary: h.Proposer, InSync: only, Target: only, MinInSync: 1}
	}
	s.Last = map[partition.NodeID]lastCommand{h.Proposer: {Incarnation: h.Incarnation}}
	return 0
}

func checkSettings(s partition.Settings) error {
	var errs []error
	if s.Partitions < 1 || s.Partitions > partition.MaxPartitions {
		errs = append(errs, fmt.Errorf("the partition count is %d, but must be 1 to %d", s.Partitions, partition.MaxPartitions))
	}
	if s.Replicas < 1 || s.Replicas > partition.MaxReplicas {
		errs = append(errs, fmt.Errorf("the replica count is %d, but must be 1 to %d", s.Replicas, partition.MaxReplicas))
	}
	if len(s.Name) > maxStringLen {
		errs = append(errs, fmt.Errorf("the name has %d bytes: at most %d are allowed", len(s.Name), maxStringLen))
	}
	if s.Hash != "xxhash64" {
		errs = append(errs, fmt.Errorf("the hash function is %q, but must be \"xxhash64\"", s.Hash))
	}
	return errors.Join(errs...)
}
