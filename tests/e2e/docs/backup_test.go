//go:build e2e

package docs_test

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"pipelinedht/tests/harness"
)

const (
	backupPage       = "docs/operations/backup.md"
	repositoriesPage = "docs/operations/repositories.md"
)

// TestManualBackupProceduresWork runs the commands of the two pages on backups. It destroys the cluster before the steps that
// restore a lost cluster.
func TestManualBackupProceduresWork(t *testing.T) {
	t.Parallel()
	page, err := os.ReadFile(filepath.Join(moduleRoot, backupPage))
	must(t, err)
	nodes := harness.Cluster(t, 2)
	s := newReaderShell(t, [3]int{nodes[0].Port, consecutivePorts(t)[0]})
	follow := func(heading string) {
		t.Helper()
		_, section, _ := strings.Cut(string(page), "\n## "+heading+"\n")
		section, _, _ = strings.Cut(section, "\n## ")
		blocks := regexp.MustCompile("```console\n([^`]*)```").FindAllStringSubmatch(section, -1)
		if blocks == nil {
			t.Fatalf("the page has no example under %q", heading)
		}
		for _, block := range blocks {
			s.replay(block[1])
		}
	}

	follow("Set it up")
	s.run("wait $!") // a backup that is asked to stop ends with status 0
	s.run("dht status | grep 'restore point'")
	follow("Read old values")
	follow("Undo a mistake")
	s.run("dht backup backups/ && dht export > lost") // the next point of the service

	for _, n := range nodes {
		n.Kill()
	}
	s.run(fmt.Sprintf("export DHT_ADDR=localhost:%d", harness.Start(t, "new").Port))
	s.run("dht backup backups/ 2>&1 | grep 'add --full'")
	follow("Restore after losing the cluster")
	s.run("dht export | diff lost -")
	follow("Rehearse a restore")

	page, err = os.ReadFile(filepath.Join(moduleRoot, repositoriesPage))
	must(t, err)
	follow("Single files")
}

// The manual's command for a backup over ssh must replace the previous file only if the new backup is complete.
func TestManualPipedBackupKeepsPreviousFileOnFailure(t *testing.T) {
	t.Parallel()
	page, err := os.ReadFile(filepath.Join(moduleRoot, repositoriesPage))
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
