//go:build failpoints && bench

package simulation

import (
	"errors"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"regexp"
	"strings"
	"testing"

	"pipelinedht/partition/failpoint"
	"pipelinedht/tests/harness"
	"pipelinedht/tests/score"
	"pipelinedht/tests/soak"
)

var bugsFlag = flag.String("bugs", "", "the failpoints to score, or groups such as expiry, separated by commas; all by default")

const maxScoredWorlds = 30

// TestScore measures how well the random simulations find bugs. For each failpoint (a planted bug), it prints how many
// simulations were needed to catch it.
func TestScore(t *testing.T) {
	bugs, err := score.Bugs(t, *bugsFlag)
	harness.Must(t, err)
	s := &scorer{t: t, firstSeed: soak.Seed(t), passingSeeds: make(map[uint64]bool)}

	caught := 0
	for _, bug := range bugs {
		worlds, violation := s.search(bug)
		if violation == "" {
			fmt.Printf("%-24s missed by %d worlds\n", bug, worlds)
			continue
		}
		fmt.Printf("%-24s world %2d  %.140s\n", bug, worlds, violation)
		caught++
	}
	fmt.Printf("caught %d of %d, from seed %d\n", caught, len(bugs), s.firstSeed)
}

type scorer struct {
	t            *testing.T
	firstSeed    uint64
	passingSeeds map[uint64]bool // the seeds that have passed without a failpoint
}

// search runs up to maxScoredWorlds simulations, and stops when one catches the bug.
func (s *scorer) search(bug failpoint.Rule) (worlds uint64, violation string) {
	for i := range uint64(maxScoredWorlds) {
		seed := s.firstSeed + i
		if violation := s.run(seed, bug); violation != "" && s.passesWithoutBug(seed) {
			return i + 1, violation
		}
	}
	return maxScoredWorlds, ""
}

// passesWithoutBug reports whether a seed passes with no failpoint. A seed that fails anyway must not raise the score.
func (s *scorer) passesWithoutBug(seed uint64) bool {
	if s.passingSeeds[seed] {
		return true
	}
	if violation := s.run(seed, failpoint.None); violation != "" {
		s.t.Errorf("seed %d fails without a failpoint: %s", seed, violation)
		return false
	}

	s.passingSeeds[seed] = true
	return true
}

// violationLine matches a test error or a crash. Lines logged by note have no file:line prefix, so they do not match.
var violationLine = regexp.MustCompile(`(?m)^ {8}\w+\.go:\d+: .*|^(panic|fatal error): .*`)

// run runs one simulation and returns its first violation, or "". It uses a subprocess, because the bug may cause a
// panic.
func (s *scorer) run(seed uint64, bug failpoint.Rule) (violation string) {
	cmd := exec.Command(os.Args[0], "-test.run=^TestWorldsAtRandom$", "-worlds=1", fmt.Sprint("-seed=", seed))
	cmd.Env = append(os.Environ(), "DHT_FAILPOINT="+string(bug))
	output, err := cmd.CombinedOutput()
	if err == nil {
		return ""
	}

	// A simulation that hangs never reaches its checks, so it does not count as catching the bug.
	line := string(violationLine.Find(output))
	if _, hasRun := errors.AsType[*exec.ExitError](err); !hasRun || line == "" || strings.Contains(line, hangMessage) {
		s.t.Fatalf("seed %d with %q: %v\n%s", seed, bug, err, output)
	}
	return strings.TrimSpace(line)
}
