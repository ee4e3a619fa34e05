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
	name   string
	can    func(*cluster) bool // whether the cluster allows it now; nil: always
	happen func(*scene)        // ends early by scene.must
}

// faults returns the faults that can happen now and whose name contains a text.
func faults(c *cluster, named string) []fault {
	all := slices.Concat(
		processFaults, zoneFaults, networkFaults, minorityFaults, partitionFaults, membershipFaults, listFaults, clockFaults,
		settingFaults, sizeFaults, grayFaults[:])
	if isFull(c) { // many of the others need a leave to succeed
		all = slices.Concat(processFaults, sizeFaults)
	}
	return slices.DeleteFunc(all, func(f fault) bool { return !strings.Contains(f.name, named) || !f.isPossible(c) })
}

func (f fault) isPossible(c *cluster) bool { return f.can == nil || f.can(c) }

// Conditions of faults.
func durable(c *cluster) bool    { return c.durable }
func fiveNodes(c *cluster) bool  { return len(c.members) >= 5 }
func hasProxies(c *cluster) bool { return c.net != nil }

func hasSwitches(c *cluster) bool { return c.durable && c.switches != "" }
