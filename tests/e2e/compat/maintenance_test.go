//go:build e2e

package compat_test

import (
	"fmt"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"pipelinedht/partition/storage/storagetest"
	"pipelinedht/tests/harness"
)

// largeValue is stored in two segments.
var largeValue = strings.Repeat("large", 14_000)

// withLargeValues returns the same keys with largeValue.
func withLargeValues(pairs harness.Pairs) harness.Pairs {
	large := make(harness.Pairs)
	for key := range pairs {
		large[key] = largeValue
	}
	return large
}

func putLargeWithTTL(t *testing.T, n *harness.Node, key string, ttl time.Duration) {
	t.Helper()
	_, err := n.Do("PUT", harness.KeyPath(key), []byte(largeValue), "DHT-TTL", ttl.String())
	must(t, err)
}

// checkCensus reads a copy of a running node's store, because a request would itself delete what has expired.
func checkCensus(n *harness.Node, want storagetest.Census) error {
	fs := vfs.NewMem()
	if _, err := vfs.Clone(vfs.Default, fs, filepath.Join(n.DataDir, "store"), "copy"); err != nil {
		return err
	}

	got, err := storagetest.TakeCensus(fs, "copy")
	if err == nil && got != want {
		return fmt.Errorf("the store has %+v, want %+v", got, want)
	}
	return err
}

func awaitCensus(t *testing.T, n *harness.Node, want storagetest.Census) {
	t.Helper()
	must(t, harness.PollEvery(200*time.Millisecond, time.Minute, func() error { return checkCensus(n, want) }))
}

// The fixtures in tests/testdata contain no keys with TTLs, so this test runs the old releases to write some.
func TestKeysWrittenByEachReleaseExpireAfterUpgrade(t *testing.T) {
	for _, level := range sampledLevels(t) {
		t.Run(fmt.Sprint("level ", level), func(t *testing.T) {
			old := buildRelease(t, level)
			t.Parallel()
			n := harness.StartSpec(t, harness.Spec{Name: "alone", Durable: true, Program: old, Args: []string{"--partitions", "1"}})
			putLargeWithTTL(t, n, "later", time.Hour)
			putLargeWithTTL(t, n, "soon", time.Second)

			n.Kill()
			n.SetProgram("")
			n.Restart()

			awaitCensus(t, n, storagetest.Census{Segments: 2, Marks: 2, Expiries: 1})
			harness.Verify(t, harness.Pairs{"later": largeValue}, n)
		})
	}
}

// Small values overwrite the large ones of a release that never cleared the marks in its segment filter.
func TestLargeValuesOfOldReleaseSurviveSegmentFilterRebuild(t *testing.T) {
	const lastWithoutRebuild, keys = 8, 32
	old := buildRelease(t, lastWithoutRebuild)
	t.Parallel()
	n := harness.StartSpec(t, harness.Spec{Name: "alone", Durable: true, Program: old, Args: []string{"--partitions", "4"}})
	shrunk, kept, added := harness.NumberedPairs("shrunk", keys), harness.NumberedPairs("kept", keys), harness.NumberedPairs("added", keys)
	harness.Load(t, withLargeValues(shrunk.Union(kept)), n)

	restartAs(t, n, "")

	harness.Load(t, withLargeValues(added), n)
	harness.Await(t, time.Minute, "small writes have cleared their marks", func() error {
		for range 10 {
			harness.Load(t, shrunk, n)
		}
		return checkCensus(n, storagetest.Census{Segments: 4 * keys, Marks: 2 * keys})
	})
	harness.Verify(t, shrunk.Union(withLargeValues(kept.Union(added))), n)
}
