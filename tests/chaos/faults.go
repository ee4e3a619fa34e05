package chaos

import (
	"slices"
	"strings"
)

// fault is a failure that a run injects for a while. When inject returns, every process runs again and the network is
// healed, but the cluster may still be recovering.
//
// No fault may destroy all replicas of a partition: acknowledged writes would be lost, and the cluster would not be to
// blame. Replicas are destroyed only on nodes that have no data directory, or whose directory is wiped.
type fault struct {
	name         string
	precondition func(*cluster) bool // nil: always possible
	inject       func(*faultState)   // aborts through faultState.must if a step fails
}

// possibleFaults returns the faults whose precondition holds and whose name matches nameFilter.
func possibleFaults(c *cluster, nameFilter string) []fault {
	all := slices.Concat(
		processFaults, zoneFaults, networkFaults, minorityFaults, replicationFaults, membershipFaults, listingFaults, clockFaults,
		pauseFaults, settingFaults, identityFaults, sizeFaults, lateFaults, grayFaults[:])
	if !c.brief {
		all = slices.Concat(all, singleMachineFaults(), diskFaults, corruptionFaults)
	}
	// Many other faults need a leave to succeed, but the remaining nodes may lack space for the leaver's replicas.
	if isFull(c) {
		all = slices.Concat(processFaults, sizeFaults)
	}
	return slices.DeleteFunc(all, func(f fault) bool { return !f.matches(nameFilter) || !f.isPossible(c) })
}

// matches reports whether the fault's name contains any of the "|"-separated substrings in nameFilter.
func (f fault) matches(nameFilter string) bool {
	return slices.ContainsFunc(strings.Split(nameFilter, "|"), func(text string) bool { return strings.Contains(f.name, text) })
}

func (f fault) isPossible(c *cluster) bool { return f.precondition == nil || f.precondition(c) }

// Preconditions of faults.
func isDurable(c *cluster) bool    { return c.durable }
func hasFiveNodes(c *cluster) bool { return len(c.members) >= 5 }
func hasProxies(c *cluster) bool   { return c.net != nil }

func hasFaultyDisks(c *cluster) bool { return c.faultyDisks }
func hasFailpoints(c *cluster) bool  { return c.durable && c.failpointProgram != "" }
