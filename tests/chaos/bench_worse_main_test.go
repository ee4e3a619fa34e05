//go:build e2e && bench && linux

package chaos

import (
	"cmp"
	"fmt"
	"regexp"
	"testing"

	"pipelinedht/tests/harness"
)

// TestBenchWorse implements make bench-worse. It fails if a regression is confirmed or a row cannot be measured.
// Suspects are only listed.
func TestBenchWorse(t *testing.T) {
	pattern, err := regexp.Compile(*rowsFlag)
	harness.Must(t, err)
	trials := chooseTrials(pattern.MatchString, *beforeFlag, *lengthFlag)
	if len(trials) == 0 {
		t.Fatalf("no row matches %q", *rowsFlag)
	}

	commit := cmp.Or(*commitFlag, lastReleasedCommit(t))
	creds := prepareClients(t)
	release := side{"release", harness.BuildCommit(t, commit), librariesOf(t, harness.SourceOfCommit(t, commit), t.TempDir()), creds}
	today := side{"today", harness.Program(), librariesOf(t, harness.Path(t, "."), t.TempDir()), creds}

	var confirmedTable, suspectTable string
	for _, tr := range trials {
		runs := compareWhileWorse(t, tr, release, today)
		confirmed, suspects := findRegressions(runs)
		for _, f := range confirmed {
			confirmedTable += f.line(tr.rowPrefix(), runs...)
		}
		for _, f := range suspects {
			suspectTable += f.line(tr.rowPrefix(), runs...)
		}
	}

	if suspectTable != "" {
		fmt.Printf("\nSuspects: worse than %s in at least %d runs, but not in %d. Cells show each run.\n\n%s%s\n",
			commit, suspectRuns, confirmingRuns, worseHeader(), suspectTable)
	}
	if confirmedTable != "" {
		fmt.Printf("\nWorse than %s in all %d runs. Cells show each run.\n\n%s%s\n", commit, confirmingRuns, worseHeader(), confirmedTable)
		t.Fail()
	}
}

// compareWhileWorse compares the two versions up to confirmingRuns times. It stops early once no figure has been worse
// in every run.
func compareWhileWorse(t *testing.T, tr trial, release, today side) (runs []comparison) {
	for len(runs) < confirmingRuns {
		// The order alternates, so that a machine that is getting busier does not count against one side.
		var c comparison
		if len(runs)%2 == 0 {
			c = comparison{release: measureSide(t, tr, release), today: measureSide(t, tr, today)}
		} else {
			c = comparison{today: measureSide(t, tr, today), release: measureSide(t, tr, release)}
		}
		if !reportComparison(tr, c) {
			break
		}

		runs = append(runs, c)
		if len(worseInAll(runs...)) == 0 {
			break
		}
	}
	return runs
}

// measureSide measures one version in a subtest. It returns nil if the measurement was aborted.
func measureSide(t *testing.T, tr trial, version side) (f figures) {
	t.Run(tr.title()+"/"+version.name, func(t *testing.T) { f = tr.measure(t, version, rowDir(t)) })
	return f
}

// reportComparison prints the progress, and reports whether both sides were measured.
func reportComparison(tr trial, c comparison) bool {
	if c.release == nil || c.today == nil {
		fmt.Printf("%s FAILED: see below\n", tr.title())
		return false
	}

	fmt.Printf("%s has %d of %d figures worse in this run\n", tr.title(), len(worseInAll(c)), len(c.today))
	if testing.Verbose() {
		for _, f := range c.today.sorted() {
			fmt.Print(f.line(tr.rowPrefix(), c))
		}
	}
	return true
}
