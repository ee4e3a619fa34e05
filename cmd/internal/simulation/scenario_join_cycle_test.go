package simulation

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"pipelinedht/partition"
	"pipelinedht/partition/admin"
	"pipelinedht/tests/soak"
)

// Node i joins targets[i]. A target of "-" means that the node does not join.
func TestJoinCycleEndsInOneCluster(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct{ name, nodes, targets string }{
		{"two", "ab", "ba"},
		{"two, and others that join them", "abcde", "baabd"},
		{"a cycle of three", "abc", "bca"},
		{"a cycle of four", "abcd", "bcda"},
		{"a cycle of nine", "abcdefghi", "bcdefghia"},
		{"a cycle, and others that join it", "abcdefg", "bcdaaef"},
		{"a row", "abcde", "bcde-"},
	} {
		if len(tt.nodes) > soak.Size(7, 9) {
			continue
		}
		t.Run(tt.name, func(t *testing.T) {
			runSim(t, func(c *cluster) {
				names := strings.Split(tt.nodes, "")
				c.startAll(names...)
				for _, name := range names {
					c.put(name, "of "+name, name)
				}
				c.joinAtOnce(names, strings.Split(tt.targets, ""))
				c.expectPeers(names...)
				for _, name := range names {
					c.expect("of "+name, name, names...)
				}
			})
		})
	}
}

// joinAtOnce lets all nodes join their targets at the same moment, and waits until they have.
func (c *cluster) joinAtOnce(names, targets []string) {
	c.t.Helper()
	c.net.slow(time.Millisecond)
	var joins sync.WaitGroup
	for i, name := range names {
		if targets[i] == "-" {
			continue
		}
		joins.Go(func() {
			if _, err := c.tryJoin(name, targets[i]); err != nil {
				c.t.Errorf("%s joins %s: %v", name, targets[i], err)
			}
		})
	}
	joins.Wait()
}

// When many nodes join each other at random, the final number of clusters depends on timing. But every node is in
// one, and nothing is lost.
func TestConcurrentJoinsLoseNothing(t *testing.T) {
	t.Parallel()
	s := soak.Seed(t)
	for round := range uint64(soak.Size(1, 8)) {
		t.Run(fmt.Sprint(round), func(t *testing.T) {
			r := rand.New(rand.NewPCG(s, round))
			runSim(t, func(c *cluster) {
				names := numbered("n", 6)
				c.startAll(names...)
				c.net.slow(10 * time.Millisecond)

				var wg sync.WaitGroup
				for i, name := range names {
					c.put(name, "of "+name, name)
					target := names[(i+1+r.IntN(len(names)-1))%len(names)]
					after := time.Duration(r.IntN(200)) * time.Millisecond
					wg.Go(func() {
						time.Sleep(after)
						_, err := c.tryJoin(name, target)
						if err != nil && !errors.Is(err, partition.ErrUnavailable) && !errors.Is(err, admin.ErrConflict) {
							t.Errorf("%s joins %s: %v", name, target, err)
						}
					})
				}
				wg.Wait()

				c.awaitDone(names)
				for _, name := range names {
					c.awaitOneMap(c.members(c.node(name).Membership().Record.Cluster))
					if !slices.ContainsFunc(names, func(at string) bool { return c.get(at, "of "+name) == name }) {
						t.Errorf("what %s brought is nowhere", name)
					}
				}
			})
		})
	}
}

// Two nodes join each other. The first has already added the second, which is slow to come up. The first must wait,
// because leaving would strand the second.
func TestNodesJoiningEachOtherFormOneClusterDespiteRaftOutage(t *testing.T) {
	runSim(t, func(c *cluster) {
		cut := &raftCut{open: make(map[*raftCutConn]bool)}
		names := []string{"a", "b"}
		for _, name := range names {
			c.start(name, cut.option)
			c.put(name, "of "+name, name)
		}
		c.net.slow(10 * time.Millisecond)

		var joins sync.WaitGroup
		for i, name := range names {
			joins.Go(func() {
				if _, err := c.tryJoin(name, names[1-i]); err != nil {
					t.Errorf("%s joins %s: %v", name, names[1-i], err)
				}
			})
		}

		c.eventually(time.Minute, "added", func() error {
			for _, name := range names {
				if m := c.node(name).Ring(); m != nil && len(m.Peers) == 2 {
					return nil
				}
			}
			return errors.New("both stand alone")
		})

		cut.isolate("a:1")
		time.Sleep(longRunning) // until it is down
		cut.isolate("")
		joins.Wait()

		c.awaitOneMap(names)
		for _, name := range names {
			c.expect("of "+name, name, names...)
		}
	})
}
