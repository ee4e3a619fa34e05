//go:build e2e && bench && linux

package chaos

import (
	"cmp"
	"fmt"
	"regexp"
	"testing"

	"pipelinedht/tests/harness"
)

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
	release := side{"release", harness.BuildCommit(t, commit), librariesOf(t, harness.SourceOfCommit(t, commit))}
	today := side{"today", harness.Program(), librariesOf(t, harness.Path(t, "."))}

	// measure returns nil if it has failed.
	measure := func(tr trial, of side) (f figures) {
		t.Run(tr.rowPrefix()+of.name, func(t *testing.T) { f = tr.measure(t, of, rowDir(t)) })
		return f
	}

	var table string
	for _, tr := range trials {
		first := comparison{release: measure(tr, release), today: measure(tr, today)}
		if first.release == nil || first.today == nil {
			continue
		}
		runs := []comparison{first}

		// The rerun has the other order, so that a machine that is getting busier does not count against one side.
		suspected := worseInAll(first)
		if len(suspected) > 0 {
			runs = append(runs, comparison{today: measure(tr, today), release: measure(tr, release)})
			if runs[1].release == nil || runs[1].today == nil {
				continue
			}
		}

		confirmed := worseInAll(runs...)
		fmt.Printf("%s: %d figures, %d worse, %d of them again\n", tr.rowPrefix(), len(first.today), len(suspected), len(confirmed))
		for _, f := range confirmed {
			table += f.line(tr.rowPrefix(), runs...)
		}
		if testing.Verbose() {
			for _, f := range first.today.sorted() {
				fmt.Print(f.line(tr.rowPrefix(), runs...))
			}
		}
	}

	if table != "" {
		fmt.Printf("\nWorse than in %s. Cells have the first run and the rerun.\n\n%s%s\n", commit, worseHeader(), table)
		t.Fail()
	}
}
