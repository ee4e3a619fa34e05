package score

import (
	"maps"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"

	"pipelinedht/partition/failpoint"
	"pipelinedht/tests/harness"
)

func TestEveryPublishedNameResolves(t *testing.T) {
	argument := regexp.MustCompile(`BUGS=(?:"([^"]*)"|([\w,]+))`)
	published := 0
	for _, name := range append(harness.MarkdownFiles(t), "Makefile") {
		text, err := os.ReadFile(harness.Path(t, name))
		harness.Must(t, err)
		for _, match := range argument.FindAllStringSubmatch(string(text), -1) {
			published++
			if _, err := Bugs(t, match[1]+match[2]); err != nil {
				t.Errorf("%s has %s: %v", name, match[0], err)
			}
		}
	}

	if published == 0 {
		t.Errorf("nothing matches %s, want the examples of make score", argument)
	}
}

func TestGroupsContainEachFailpointOnce(t *testing.T) {
	got, err := Bugs(t, strings.Join(slices.Collect(maps.Keys(groups)), ", "))
	harness.Must(t, err)
	want, err := Bugs(t, "")
	harness.Must(t, err)

	slices.Sort(got)
	slices.Sort(want)
	if !slices.Equal(got, want) {
		t.Errorf("groups needs one entry for each const block of %s:\n got %q\nwant %q", rulesFile, got, want)
	}
}

func TestBugsRejectsNamesThatAreNotBugs(t *testing.T) {
	for _, list := range []string{"no such bug", "expiry,", string(failpoint.MisjudgePageEnd)} {
		if bugs, err := Bugs(t, list); err == nil {
			t.Errorf("%q: got %q, want an error", list, bugs)
		}
	}
}
