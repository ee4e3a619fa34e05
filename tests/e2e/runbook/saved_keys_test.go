//go:build e2e

package runbook_test

import (
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"

	"pipelinedht/tests/harness"
)

// Two nodes are restored from old images, and the third is forgotten. Its join skips the writes that only it has.
func TestReadmittingForgottenNodeKeepsWritesThatOnlyItHas(t *testing.T) {
	t.Parallel()
	p := startProduction(t, shape{nodes: 3, replicas: 3, tls: true})
	forgotten := p.nodes[2]
	p.shop.pause()
	p.backup.stop()

	// Take the images without a restart, which would change the partition map, and get the third node fenced instead.
	images := []string{harness.Dir(t, "image"), harness.Dir(t, "image")}
	for i, image := range images {
		p.nodes[i].whileFrozen(func() { copyDisk(t, p.nodes[i].dataDir, image) })
	}
	for i := range 2 * catalogItems {
		must(t, p.shop.put(catalogKey(i), "written after the images"))
	}

	for _, n := range slices.Backward(p.nodes) {
		n.powerOff()
	}
	for i, image := range images {
		copyDisk(t, image, p.nodes[i].dataDir)
		p.nodes[i].start()
	}
	p.awaitOutput("peer3 has been down", "status")
	p.run("forget", forgotten.name)

	forgotten.start()
	p.awaitOutput("removed", "ready", "--addr", forgotten.address)
	p.paste(forgotten, readmitBlock)
	p.awaitSettled()
	p.paste(forgotten, restoreKeysBlock)
	p.shop.compare("the restored cluster", p.run("export"))

	// Undo the restore, and repeat it.
	harness.ExpectExit(t, p.tryPaste(forgotten, "dht restore before-peer3.dht --exact --yes"), harness.ExitOK)
	if got := p.run("get", catalogKey(0)); got != "item" {
		t.Errorf("after the undo: got %q, want the value in the images", got)
	}
	harness.ExpectExit(t, p.tryPaste(forgotten, "dht restore peer3.dht --overwrite"), harness.ExitOK)

	p.takeFullBackup()
	p.audit()
}

func TestLostNodeBringsBackItsKeysAfterItsNameWasReused(t *testing.T) {
	t.Parallel()
	p := startProduction(t, shape{nodes: 3, replicas: 1, tls: true})
	p.shop.pause()
	replacement := p.nodes[2]
	replacement.powerOff()
	p.awaitOutput("--lose-data", "status")
	p.run("forget", replacement.name, "--lose-data", "--yes")
	disk := harness.Dir(t, "lost")
	copyDisk(t, replacement.dataDir, disk)
	destroy(replacement)
	p.startNodes()
	p.awaitSettled()

	lost := p.addNode()
	lost.issueCertificate(p.home, "127.0.0.1")
	lost.env["DHT_NAME"] = replacement.name
	copyDisk(t, disk, lost.dataDir)
	p.startNodes()
	p.awaitOutput("removed", "ready", "--addr", lost.address)
	if r := p.tryPaste(lost, readmitBlock.text(t)); r.Exit == 0 || !strings.Contains(r.Stderr, "restore the backup") {
		t.Fatalf("got %+v, want a failed join that advises a restore", r)
	}

	lost.stop()
	p.paste(lost, moveAsideBlock)
	lost.env["DHT_NAME"] = lost.name
	lost.start()
	p.awaitSettled()
	p.paste(lost, restoreKeysBlock)

	p.audit()
}

func TestSavingKeysFailsAndLeavesNoFileIfAnyStepFails(t *testing.T) {
	t.Parallel()
	dir := harness.Dir(t, "operator")
	expectFailure := func(cause string, port int) {
		t.Helper()
		r := runIn(t, dir, strings.ReplaceAll(saveKeysBlock.text(t), "9877", strconv.Itoa(port)))
		left, err := filepath.Glob(dir + "/*")
		must(t, err)
		if r.Exit == 0 || strings.Contains(r.Stdout, "saved") || len(left) != 1 {
			t.Errorf("with %s: got %+v and the files %q, want a failure and only peer3.old", cause, r, left)
		}
	}

	old := filepath.Join(dir, "peer3.old")
	must(t, os.Mkdir(old, 0o700))
	expectFailure("an empty directory", harness.FreePort(t))

	n := harness.Start(t, "peer3", "--data-dir", old, "--partitions", "4")
	must(t, n.Put("k", "v"))
	must(t, n.Stop())
	expectFailure("another node on the port", harness.Start(t, "other", "--partitions", "4").Port)
}
