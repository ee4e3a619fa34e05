//go:build e2e

package docs_test

import (
	"os"
	"path/filepath"
	"regexp"
	"testing"

	"pipelinedht/tests/harness"
)

// The manual's line for a backup through ssh must replace the stored file only by a whole backup of the cluster.
func TestManualPipedBackupKeepsGoodFile(t *testing.T) {
	t.Parallel()
	page, err := os.ReadFile(filepath.Join(moduleRoot, "docs/operations/backup.md"))
	must(t, err)
	block := regexp.MustCompile("```sh\n([^`]* ssh [^`]*)```").FindSubmatch(page)
	if block == nil {
		t.Fatal("the page has no block with ssh")
	}
	nodes := harness.Cluster(t, 2)
	harness.Load(t, harness.NumberedPairs("key", 30), nodes...)
	s := newReaderShell(t, [3]int{nodes[1].Port})
	s.write("nightly.sh", "ssh() { sh -c \"$2\"; }\n"+string(block[1]))
	const isWhole = "dht restore --check monday.zst | grep ': 30 keys'"

	s.run("bash nightly.sh && " + isWhole)
	must(t, nodes[1].Leave())
	s.run("! bash nightly.sh && " + isWhole)
	nodes[1].Kill()
	s.run("! bash nightly.sh && " + isWhole)
}
