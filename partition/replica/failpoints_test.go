//go:build failpoints

package replica

import (
	"cmp"
	"errors"
	"testing"
)

// failpointSeed is the first seed for tests with a failpoint. It is fixed, because a random one sometimes misses a
// rare bug, which says nothing about the code.
func failpointSeed() uint64 { return cmp.Or(*simSeed, 1) }

// TestBrokenRulesAreCaught enables one failpoint at a time. The simulation must notice.
func TestBrokenRulesAreCaught(t *testing.T) {
	for _, rule := range failpoints {
		t.Run(string(rule), func(t *testing.T) {
			enabledFailpoint = rule
			defer func() { enabledFailpoint = "" }()
			if err := errors.Join(staleAck(), jumpedClock()); err != nil {
				t.Logf("caught by a history that is scripted: %v", err)
				return
			}
			const maxHistories = 2000 // most are caught within 100
			first := failpointSeed()
			for i := range uint64(maxHistories) {
				w := newWorld(first + i)
				if err := w.run(2*simFaults, simCalm); err != nil {
					t.Logf("caught by history %d (seed %d): %v", i, w.seed, err)
					return
				}
			}
			t.Errorf("not caught in %d histories, from seed %d", maxHistories, first)
		})
	}
}

// A log that is trimmed while a replica is away loses no write, but the replica needs snapshot after snapshot.
func TestBrokenRulesAreCaughtByCatchUp(t *testing.T) {
	enabledFailpoint = keepNothing
	defer func() { enabledFailpoint = "" }()
	const maxHistories = 200 // it is caught within 5
	first := failpointSeed()
	for i := range uint64(maxHistories) {
		if _, err := playCatchUp(first + i); err != nil {
			t.Logf("caught by history %d (seed %d): %v", i, first+i, err)
			return
		}
	}
	t.Errorf("not caught in %d histories, from seed %d", maxHistories, first)
}

// A node that drops its peers on its own word loses no write, but takes partitions with it when it dies.
func TestBrokenRulesAreCaughtByMinority(t *testing.T) {
	enabledFailpoint = dropAnyone
	defer func() { enabledFailpoint = "" }()
	const maxHistories = 2000 // it is caught within 10
	first := failpointSeed()
	for i := range uint64(maxHistories) {
		if _, err := newMinority(first + i).play(); err != nil {
			t.Logf("caught by history %d (seed %d): %v", i, first+i, err)
			return
		}
	}
	t.Errorf("not caught in %d histories, from seed %d", maxHistories, first)
}
