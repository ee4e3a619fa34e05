//go:build e2e && bench && linux

package chaos

import (
	"cmp"
	"flag"
	"fmt"
	"regexp"
	"testing"

	"pipelinedht/tests/harness"
)

var mergeFlag = flag.Bool("merge", false, "in TestBenchWorse, give today's JavaScript client the option merge")

// TestBenchWorse is make bench-worse. It fails if a row has got worse, or cannot be measured.
func TestBenchWorse(t *testing.T) {
	pattern, err := regexp.Compile(*rowsFlag)
	harness.Must(t, err)
	trials := chooseTrials(pattern.MatchString, *beforeFlag, *lengthFlag)
	if len(trials) == 0 {
		t.Fatalf("no row matches %q", *rowsFlag)
	}

	commit := cmp.Or(*commitFlag, lastReleasedCommit(t))
	harness.Need(t, "python3", "node")
	release := side{"release", harness.BuildCommit(t, commit), librariesOf(t, harness.SourceOfCommit(t, commit), t.TempDir())}
	today := side{"today", harness.Program(), librariesOf(t, harness.Path(t, "."), t.TempDir())}
	today.libraries.merges = *mergeFlag

	var table string
	for _, tr := range trials {
		first := comparison{release: measureSide(t, tr, release), today: measureSide(t, tr, today)}
		if !reportComparison(tr, first) || len(worseInAll(first)) == 0 {
			continue
		}

		// The rerun has the other order, so that a machine that is getting busier does not count against one side.
		rerun := comparison{today: measureSide(t, tr, today), release: measureSide(t, tr, release)}
		if !reportComparison(tr, rerun) {
			continue
		}
		for _, f := range worseInAll(first, rerun) {
			table += f.line(tr.rowPrefix(), first, rerun)
		}
	}

	if table != "" {
		fmt.Printf("\nWorse than in %s. Cells have the first run and the rerun.\n\n%s%s\n", commit, worseHeader(), table)
		t.Fail()
	}
}

// measureSide returns nil if it has failed.
func measureSide(t *testing.T, tr trial, of side) (f figures) {
	t.Run(tr.rowPrefix()+of.name, func(t *testing.T) { f = tr.measure(t, of, rowDir(t)) })
	return f
}

// reportComparison prints the progress, and reports whether both sides were measured.
func reportComparison(tr trial, c comparison) bool {
	if c.release == nil || c.today == nil {
		fmt.Printf("%s FAILED: see below\n", tr.rowPrefix())
		return false
	}

	fmt.Printf("%s has %d of %d figures worse in this run\n", tr.rowPrefix(), len(worseInAll(c)), len(c.today))
	if testing.Verbose() {
		for _, f := range c.today.sorted() {
			fmt.Print(f.line(tr.rowPrefix(), c))
		}
	}
	return true
}
