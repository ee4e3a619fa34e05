//go:build e2e

package compat_test

import (
	"flag"
	"slices"
	"testing"

	"pipelinedht/tests/harness"
	"pipelinedht/tests/soak"
)

var everyReleaseFlag = flag.Bool("every-release", false, "run the last release of every feature level, instead of a sample of three")

// The feature levels at which this release serves.
const oldestLevel, newestLevel = 14, 15

func lastRelease(t *testing.T) (commit string) {
	t.Helper()
	releases := harness.Releases(t)
	return releases[len(releases)-1]
}

// buildRelease returns the binary of the last release of a feature level. Call it before t.Parallel, so that the
// compiler does not starve the nodes of other tests.
func buildRelease(t *testing.T, level int) string {
	t.Helper()
	return harness.BuildCommit(t, harness.Releases(t)[level-1])
}

// sampledLevels returns the feature levels whose releases a test should run. It returns only three unless -every-release
// is set, so that the tests do not get slower with each release.
func sampledLevels(t *testing.T) []int {
	t.Helper()
	return sampleLevels(len(harness.Releases(t)), soak.Seed(t), *everyReleaseFlag)
}

// sampleLevels returns level 1, one level that the seed chooses, and the last level. Seeds count back from the last level,
// so that the fixed seed 1 chooses the release of the level before it.
func sampleLevels(last int, seed uint64, all bool) []int {
	chosen := last - 1 - int((seed-1)%uint64(last-2))

	var levels []int
	for level := 1; level <= last; level++ {
		if all || level == 1 || level == chosen || level == last {
			levels = append(levels, level)
		}
	}
	return levels
}

func TestSampleOfReleasesHasFirstLastAndOneChosenBySeed(t *testing.T) {
	for seed, want := range map[uint64][]int{1: {1, 4, 5}, 2: {1, 3, 5}, 3: {1, 2, 5}, 4: {1, 4, 5}} {
		if got := sampleLevels(5, seed, false); !slices.Equal(got, want) {
			t.Errorf("seed %d: got levels %v, want %v", seed, got, want)
		}
	}
	if got, want := sampleLevels(5, 1, true), []int{1, 2, 3, 4, 5}; !slices.Equal(got, want) {
		t.Errorf("every release: got levels %v, want %v", got, want)
	}
}
