//go:build e2e

package sdk_test

import (
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"pipelinedht/tests/harness"
)

// scriptClient is the Python or JavaScript client, for which no compiler detects a breaking change. (For Go there is
// tests/apidiff.)
type scriptClient struct {
	file       string
	surface    []string // the command line that prints the public API of such a file
	importName string   // the file name under which the language loads it
}

var (
	pythonClient     = scriptClient{"httpapi/client/python/dht.py", []string{"python3", "-B", "testdata/surface.py"}, "dht.py"}
	javaScriptClient = scriptClient{"httpapi/client/javascript/dht.js", []string{"node", "testdata/surface.mjs"}, "dht.mjs"}
)

// facts returns the public API of a client with this source, in lines such as these:
//
//	Table.put can be called
//	Table.put takes value in place 2
//	Table.put requires value
func (c scriptClient) facts(t *testing.T, source string) []string {
	t.Helper()
	harness.Need(t, c.surface[0])
	file := filepath.Join(t.TempDir(), c.importName)
	must(t, os.WriteFile(file, []byte(source), 0o644))
	out, err := exec.Command(c.surface[0], slices.Concat(c.surface[1:], []string{file})...).CombinedOutput()
	if err != nil {
		t.Fatalf("%s: %v\n%s", c.file, err, out)
	}
	return strings.Split(strings.TrimSpace(string(out)), "\n")
}

func (c scriptClient) source(t *testing.T) string {
	t.Helper()
	text, err := os.ReadFile(filepath.Join(moduleRoot, c.file))
	must(t, err)
	return string(text)
}

// incompatible returns the changes that break a program. A client may offer more and require less.
func incompatible(before, after []string) (changes []string) {
	for _, fact := range before {
		if !strings.Contains(fact, " requires ") && !slices.Contains(after, fact) {
			changes = append(changes, "no longer true: "+fact)
		}
	}
	for _, fact := range after {
		function, _, requires := strings.Cut(fact, " requires ")
		if requires && !slices.Contains(before, fact) && slices.Contains(before, function+" can be called") {
			changes = append(changes, "new: "+fact)
		}
	}
	return changes
}

// TestSDKsOfferWhatWasReleased is quick. It counts as long because it needs the commit of the last release.
func TestSDKsOfferWhatWasReleased(t *testing.T) {
	t.Parallel()
	all := harness.Releases(t)
	last := all[len(all)-1]
	for _, c := range []scriptClient{pythonClient, javaScriptClient} {
		t.Run(filepath.Base(c.file), func(t *testing.T) {
			before := c.facts(t, harness.FileOfCommit(t, last, filepath.Base(c.file)))
			if !slices.Contains(before, "Table.put can be called") {
				t.Fatalf("the release has no Table.put: %q", before)
			}
			for _, change := range incompatible(before, c.facts(t, c.source(t))) {
				t.Errorf("since %.7s: %s", last, change)
			}
		})
	}
}

func TestSDKCompatCheckDetectsBreakingChanges(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		client  scriptClient
		changes [][3]string // old text, new text, and the expected report
	}{
		{pythonClient, [][3]string{
			{"def delete(self, key: str, *,", "def delete(self, key: str, *, new: int = 0,", ""},
			{"def delete(self, key: str, *,", "def delete(self, key: str, *, new: int,", "new: Table.delete requires new"},
			{"def delete(self, key: str,", "def delete(self, name: str,", "no longer true: Table.delete takes key by name"},
			{"def add(self, key: str, by: int = 1, *,", "def add(self, key: str, *, by: int = 1,", "no longer true: Table.add takes by in place 2"},
			{"def __contains__(", "def has(", "no longer true: Table.__contains__ can be called"},
			{"class Unknown(TableError)", "class Unknown(Exception)", "no longer true: Unknown is a TableError"},
			{"self.token", "self.fence", "no longer true: Lock.token can be read"},
		}},
		{javaScriptClient, [][3]string{
			{`"min max ttl idempotencyKey signal"`, `"min max ttl idempotencyKey signal new"`, ""},
			{`"min max ttl idempotencyKey signal"`, `"min ttl idempotencyKey signal"`, "no longer true: Table.add takes options.max"},
			{`"token timeout retryAllWrites"`, `"token retryAllWrites"`, "no longer true: Table takes options.timeout"},
			{"add(key, by = undefined,", "add(key, by,", "new: Table.add requires by"},
			{"get held()", "held()", "no longer true: Lock.held can be read"},
			{"export class LockLost", "class LockLost", "no longer true: LockLost is a Error"},
			{"this.bytes = ", "this.value = ", "no longer true: Record.bytes can be read"},
		}},
	} {
		t.Run(filepath.Base(c.client.file), func(t *testing.T) {
			source := c.client.source(t)
			before := c.client.facts(t, source)
			for _, change := range c.changes {
				if !strings.Contains(source, change[0]) {
					t.Fatalf("the client has no %q any more: change something else", change[0])
				}
				got := incompatible(before, c.client.facts(t, strings.ReplaceAll(source, change[0], change[1])))
				if want := change[2]; want == "" && len(got) > 0 || want != "" && !slices.Contains(got, want) {
					t.Errorf("%q for %q: got %q, want %q", change[1], change[0], got, want)
				}
			}
		})
	}
}
