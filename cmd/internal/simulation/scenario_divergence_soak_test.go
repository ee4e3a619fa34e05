//go:build soak

package simulation

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"reflect"
	"slices"
	"testing"
	"time"

	"pipelinedht/tests/soak"
)

// In any scenario and start order, the cluster ends with one map or reports the divergence, and some node still has each of
// the newest writes.
func TestNodesRestoredAtRandomConvergeOrReportDivergence(t *testing.T) {
	first := soak.Seed(t)
	for i := range uint64(*worldsFlag) {
		r := rand.New(rand.NewPCG(first+i, 0))
		nodes, scenario, entries := oneOf(r, 2, 3, 3, 4, 5), r.IntN(3), oneOf(r, 3, entriesPerSnapshot, 2*entriesPerSnapshot)
		t.Run(fmt.Sprintf("seed %d, %d nodes, scenario %d, %d entries", first+i, nodes, scenario, entries), func(t *testing.T) {
			runWithImages(t, nodes, func(ic *imageCluster) {
				switch scenario {
				case 0:
					ic.form()
					ic.restoreAllExcept(entries, oneOf(r, ic.names...))
				case 1:
					ic.form()
					ic.restoreBesideLaggingMinority(entries)
				default:
					ic.restoreFirstNode(entries)
					ic.crash(ic.newest, ic.hangUp)
				}

				var keys []string
				for _, name := range shuffled(r, ic.names) {
					time.Sleep(oneOf(r, 0, time.Second, 4*time.Second, 15*time.Second))
					ic.open(name)
					keys = append(keys, ic.newKeysOf(name)...)
				}
				time.Sleep(reportedWithin)
				ic.expectOneMapOrReport(keys)
			})
		})
	}
}

func (ic *imageCluster) expectOneMapOrReport(newKeys []string) {
	t := ic.c.t
	if unreported := ic.checkReported(); unreported != nil {
		ic.c.eventually(time.Minute, "one map", func() error {
			if err := ic.checkOneMap(); err != nil {
				return errors.Join(err, unreported)
			}
			return nil
		})
		note(t, "one map")
		time.Sleep(10 * time.Second)
		ic.c.expectAll(newKeys, "new", "n1")
		return
	}

	note(t, "diverged: %v", ic.c.status("n2").Diverged)
	time.Sleep(30 * time.Second)
	var stored []string
	for _, name := range ic.names {
		stored = append(stored, ic.newKeysOf(name)...)
	}
	for _, key := range newKeys {
		if !slices.Contains(stored, key) {
			t.Errorf("no node has the newest value of %s any more", key)
		}
	}
}

// checkOneMap returns nil if all nodes are ready, and have equal maps.
func (ic *imageCluster) checkOneMap() error {
	for _, name := range ic.names {
		n := ic.c.node(name)
		if err := n.Ready(); err != nil {
			return fmt.Errorf("%s: %w", name, err)
		}
		if !reflect.DeepEqual(n.Ring(), ic.c.node("n1").Ring()) {
			return fmt.Errorf("%s and n1 have different maps", name)
		}
	}
	return nil
}
