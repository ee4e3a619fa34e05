package partition

import (
	"encoding/json"
	"fmt"
	"time"
)

// Bounds of Settings.
const (
	MaxPartitions = 65536
	MaxReplicas   = 7
)

// Settings are cluster-wide. Only Replicas, Strict and ReplaceAfter can be changed.
type Settings struct {
	// Name of the cluster; "" by default. A node with another cluster name cannot join, which keeps a test machine
	// out of production.
	Name       string `json:"name,omitempty"`
	Partitions int    `json:"partitions"` // Q, 1 to MaxPartitions
	Replicas   int    `json:"replicas"`   // R, the replication factor, 1 to MaxReplicas
	Hash       string `json:"hash"`       // "xxhash64"
	// Strict makes a read of a missing key return 404, not an empty response.
	Strict bool `json:"strict,omitempty"`
	// ReplaceAfter is the downtime after which a peer is Replaced. If it is 0, the Raft leader's own setting applies.
	ReplaceAfter time.Duration `json:"replace_after,omitempty"`

	// FormerReplicas holds the earlier values of Replicas, and StrictChanged records that Strict was ever changed.
	// Nodes that are still configured with an earlier value are accepted.
	FormerReplicas ReplicaCounts `json:"former_replicas,omitempty"`
	StrictChanged  bool          `json:"strict_changed,omitempty"`
}

// HadReplicas reports whether n is the replication factor, or once was.
func (s Settings) HadReplicas(n int) bool { return n == s.Replicas || s.FormerReplicas.Has(n) }

// HadStrict reports whether Strict has that value, or once had it.
func (s Settings) HadStrict(strict bool) bool { return strict == s.Strict || s.StrictChanged }

// ReplicaCounts is a set of replication factors. It is a bit set, so that Settings stay comparable. Its JSON is
// a list of numbers.
type ReplicaCounts uint8

// Has reports whether n is in the set.
func (c ReplicaCounts) Has(n int) bool { return n >= 1 && n <= MaxReplicas && c&(1<<n) != 0 }

// With returns the set with n added. n must be from 1 to MaxReplicas.
func (c ReplicaCounts) With(n int) ReplicaCounts { return c | 1<<n }

// MarshalJSON writes the numbers in ascending order.
func (c ReplicaCounts) MarshalJSON() ([]byte, error) {
	list := []int{}
	for n := 1; n <= MaxReplicas; n++ {
		if c.Has(n) {
			list = append(list, n)
		}
	}
	return json.Marshal(list)
}

// UnmarshalJSON reads what MarshalJSON writes.
func (c *ReplicaCounts) UnmarshalJSON(text []byte) error {
	var list []int
	if err := json.Unmarshal(text, &list); err != nil {
		return err
	}

	*c = 0
	for _, n := range list {
		if n < 1 || n > MaxReplicas {
			return fmt.Errorf("the replica count is %d, but must be 1 to %d", n, MaxReplicas)
		}
		*c = c.With(n)
	}
	return nil
}
