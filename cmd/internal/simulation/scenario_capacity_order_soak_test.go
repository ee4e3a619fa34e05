//go:build soak

package simulation

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"pipelinedht/partition/admin"
	"pipelinedht/tests/harness"
)

// startFilled starts a node in each of the zones, and gives each of that many partitions three values, whose keys it
// returns. A node has space for 117 replicas outside its reserves, and for 4 more that are urgent.
func (c *cluster) startFilled(partitions int, zones ...string) (keys []string) {
	const valuesEach = 3
	c.partitions = partitions
	for i, zone := range zones {
		c.startSized(string(rune('a'+i)), valuesEach*testDisk, inZone(zone))
	}

	taken := make([]int, partitions)
	for _, key := range numbered("k", 30*partitions) {
		if p := harness.PartitionOf(key, partitions); taken[p] < valuesEach {
			taken[p]++
			keys = append(keys, key)
		}
	}
	c.fill(keys, 0)
	time.Sleep(12 * time.Second) // until the store's estimates are exact
	return keys
}

func (c *cluster) expectFilled(keys []string) {
	c.t.Helper()
	for _, key := range keys {
		if got := len(c.get("a", key)); got != testValue {
			c.t.Errorf("%s has %d bytes, want %d", key, got, testValue)
		}
	}
}

// countInSyncOn counts the partitions that have a replica in sync on each of the nodes.
func (c *cluster) countInSyncOn(names ...string) (count int) {
	m := c.node("a").Ring()
	for _, row := range m.Rows {
		if !slices.ContainsFunc(names, func(name string) bool {
			p, _ := m.PeerNamed(name)
			return !slices.Contains(row.InSync, p.ID)
		}) {
			count++
		}
	}
	return count
}

func TestWritesReturnAfterTwoOfFiveWellFilledNodesCrash(t *testing.T) {
	runSim(t, func(c *cluster) {
		keys := c.startFilled(166, make([]string, 5)...)
		c.crash("d")
		c.crash("e")
		c.awaitStatus("all keys can be read and written", "for space to build a replica")
		c.expectStableMap()
		c.expectFilled(keys)
	})
}

func TestFewerReplicasAreOfferedAfterZoneAndNodeAreLostOnlyIfTheyFit(t *testing.T) {
	for partitions, fits := range map[int]bool{170: true, 190: false} {
		runSim(t, func(c *cluster) {
			keys := c.startFilled(partitions, "x", "x", "y", "y", "z", "z")
			c.crash("e")
			c.crash("f")
			time.Sleep(2 * time.Minute)
			// Writes stop only if more than 23 partitions keep three replicas, and so take the space that others need. About
			// 64 have replicas on both a and b, and chance decides how c and d share their third replicas.
			victim := "d"
			if c.countInSyncOn("a", "b", "c") < c.countInSyncOn("a", "b", "d") {
				victim = "c"
			}
			c.crash(victim)
			time.Sleep(time.Minute)
			s := c.awaitStatus("no writes until another replica is in sync")
			if offered := strings.Contains(fmt.Sprint(s.Reasons), "dht config replicas 2"); offered != fits {
				t.Fatalf("with %d partitions, the status says %q", partitions, s.Reasons)
			}
			if fits {
				c.configure("a", admin.SettingsChange{Replicas: 2})
				c.awaitStatus("all keys can be read and written[")
				c.expectStableMap()
				c.expectFilled(keys)
			}
		})
	}
}

func TestFewerReplicasRestoreWritesWhenNodesFillUpAfterOneLoss(t *testing.T) {
	runSim(t, func(c *cluster) {
		keys := c.startFilled(128, make([]string, 4)...)
		c.crash("d")
		time.Sleep(2 * time.Minute)
		for _, key := range numbered("more", 100) {
			if !strings.HasPrefix(c.status("a").Summary, "all keys can be read and written") {
				break
			}
			c.fill([]string{key}, time.Second)
			keys = append(keys, key)
		}

		c.awaitStatus("no new values", "bring d back", "keep one replica less: dht config replicas 2")
		c.configure("a", admin.SettingsChange{Replicas: 2})
		c.awaitStatus("all keys can be read and written[")
		c.expectStableMap()

		_, err := c.node("a").Configure(c.ctx, admin.SettingsChange{Replicas: 3})
		expectWords(t, err, "3 replicas do not fit")
		c.startSized("e", 3*testDisk)
		_, err = c.node("a").Configure(c.ctx, admin.SettingsChange{Replicas: 3})
		expectWords(t, err, "3 replicas do not fit") // although the replicas of e have only just arrived
		c.startSized("f", 3*testDisk)
		c.configure("a", admin.SettingsChange{Replicas: 3})
		c.awaitStatus("all keys can be read and written[")
		c.expectFilled(keys)
	})
}
