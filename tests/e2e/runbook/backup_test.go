//go:build e2e

package runbook_test

import (
	"context"
	"testing"

	"pipelinedht/cmd/dht/objstore"
	"pipelinedht/cmd/dht/repository"
	"pipelinedht/httpapi/client"
)

// An operator deletes a prefix by mistake and restores it from an earlier restore point. Meanwhile the application
// keeps writing other keys, which must be unaffected.
func TestRestoreUndoesAccidentalDeleteOfPrefix(t *testing.T) {
	t.Parallel()
	p := startProduction(t, shape{nodes: 3, replicas: 3})
	before := p.awaitPoint()

	p.run("del", "-r", "--yes", "shop/catalog/")
	p.run("put", "shop/catalog/stray", "1")
	p.awaitPoint()
	p.run("restore", p.repository, "--at", before, "--prefix", "shop/catalog/", "--exact", "--yes")

	p.audit()
}

func TestBackupRestoresAllDataAfterClusterIsLost(t *testing.T) {
	t.Parallel()
	p := startProduction(t, shape{nodes: 3, replicas: 3})
	p.shop.pause()
	p.awaitPoint()

	destroy(p.nodes...)
	p.startNodes()
	p.awaitSettled()
	p.restoreIntoNewCluster()

	p.audit()
}

// restoreIntoNewCluster restores the last restore point into a cluster that has replaced the original, and reconnects
// the application. It first checks that the backup service refuses to back up the new cluster without --full.
func (p *production) restoreIntoNewCluster() {
	p.t.Helper()
	p.backup.stop() // a backup in progress would wait a minute for the old cluster
	p.backup.start()
	p.backup.awaitLog("--full")

	p.backup.stop()
	p.run("restore", p.repository)
	p.run("backup", p.repository, "--full")
	p.backup.start()
	p.shop.connect(p.deployment)
}

// leavePieces leaves an unfinished full backup in the repository, as if the backup service had stopped partway. It
// interrupts the backup once the number of partitions read exceeds saved.
func (p *production) leavePieces(saved int) {
	p.t.Helper()
	store, err := objstore.Open(p.repository, objstore.Options{})
	must(p.t, err)
	defer store.Close()
	writer, err := repository.NewWriter(p.t.Context(), store)
	must(p.t, err)
	defer writer.Close()
	c := client.New(p.nodes[0].address)
	defer c.Close()
	c.Token = p.tokens.ByName["backup"]

	ctx, interrupt := context.WithCancel(p.t.Context())
	defer interrupt()
	err = writer.Fill(ctx, c, repository.AddOptions{Progress: func(read, _, _ int) {
		if read > saved {
			interrupt()
		}
	}})
	if err == nil || ctx.Err() == nil {
		p.t.Fatalf("got %v, want an interruption", err)
	}
}
