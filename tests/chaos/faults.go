package chaos

import (
	"slices"
	"strings"
)

// fault is something that goes wrong for a while. Afterwards every process runs again and the network is
// whole. But the cluster may still be busy with the consequences.
//
// No fault may destroy all copies of a partition, because acknowledged writes would be lost then, and this
// would not be a mistake of the cluster. Only nodes without data directories, or with wiped ones, lose
// copies.
type fault struct {
	name         string
	precondition func(*cluster) bool // whether the cluster allows it now; nil: always
	inject       func(*scene)        // ends early by scene.must
}

// possibleFaults returns the faults that can happen now and whose name contains a text.
func possibleFaults(c *cluster, nameFilter string) []fault {
	all := slices.Concat(
		processFaults, zoneFaults, networkFaults, minorityFaults, replicationFaults, membershipFaults, listingFaults, clockFaults,
		settingFaults, sizeFaults, grayFaults[:])
	if isFull(c) { // many of the others need a leave to succeed
		all = slices.Concat(processFaults, sizeFaults)
	}
	return slices.DeleteFunc(all, func(f fault) bool { return !strings.Contains(f.name, nameFilter) || !f.isPossible(c) })
}

func (f fault) isPossible(c *cluster) bool { return f.precondition == nil || f.precondition(c) }

// Conditions of faults.
func isDurable(c *cluster) bool    { return c.durable }
func hasFiveNodes(c *cluster) bool { return len(c.members) >= 5 }
func hasProxies(c *cluster) bool   { return c.net != nil }

func hasFailpoints(c *cluster) bool { return c.durable && c.failpointProgram != "" }
