package simulation

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"pipelinedht/cmd/internal/node"
)

// The faults in this file test node and cluster identity (P13 in docs/internals/guarantees.md). Each needs a settled
// cluster with no other faults, and returns any violation that it observes.

// startEmptyAndCutOff kills an in-memory member, and restarts it with openEmptyAndCutOff.
func (w *workload) startEmptyAndCutOff(name string) (violation error) {
	others := slices.DeleteFunc(w.c.members(w.main), func(other string) bool { return other == name })
	w.c.kill(name)
	return w.openEmptyAndCutOff(name, others, func(name string, options ...func(*Config)) {
		w.c.open(name, append(options, func(cfg *Config) { cfg.ServeAfterLeave = false })...) // the default with --join
	})
}

// openEmptyAndCutOff starts a member that has lost its data, with itself first in its --join list. The node stays isolated
// for much longer than a bootstrap takes, while clients keep using it. It must not start its own cluster.
func (w *workload) openEmptyAndCutOff(name string, others []string, open func(string, ...func(*Config))) (violation error) {
	c := w.c
	heal := c.net.partition(name+":1", "")
	w.rejoining.Store(name, true)
	defer w.rejoining.Delete(name)
	open(name, joining(append([]string{name}, others...)...))
	n := c.node(name)
	time.Sleep(4 * node.BootstrapDelay)
	isServing := n.Serving() == nil
	heal()
	if isServing { // its writes may conflict with the cluster's, and then it does not return by itself
		return fmt.Errorf("%s has started empty and cut off, and serves a cluster of its own", name)
	}

	c.eventually(time.Minute, name+" back in its cluster", func() error {
		if id := n.Membership().Record.Cluster; id != w.main {
			return fmt.Errorf("it is in cluster %v", id)
		}
		return n.Ready()
	})
	return nil
}

// runCopy starts a clone from a copy of a member's disk, at another address. The clone must not displace the original,
// even while the original restarts.
func (w *workload) runCopy(m *machines, name string) (violation error) {
	c := w.c
	members := c.members(w.main)
	others := slices.DeleteFunc(slices.Clone(members), func(other string) bool { return other == name })
	onCopy := m.copyDisk(name)
	c.awaitReady(c.node(name))
	c.awaitOneMap(members)

	cfg := c.config("copy-of-" + name)
	onCopy(&cfg)
	joining(others...)(&cfg)            // otherwise the clone would call no member
	clone, err := node.Open(c.ctx, cfg) // c.open would count the clone as a member
	if err != nil {
		c.t.Fatalf("start a copy of %s: %v", name, err)
	}
	defer clone.Close(context.Background())
	checkAfter := func(d time.Duration) error {
		time.Sleep(d)
		for _, member := range others {
			p, _ := c.node(member).Ring().PeerNamed(name)
			if strings.HasPrefix(p.Address, "copy-of-") {
				return fmt.Errorf("a copy has displaced %s in the map of %s", name, member)
			}
		}
		return nil
	}
	if err := checkAfter(10 * time.Second); err != nil {
		return err
	}
	start := m.kill([]string{name})
	violation = checkAfter(10 * time.Second)
	start(name)
	c.awaitReady(c.node(name))
	return violation
}
