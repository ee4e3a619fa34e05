package data

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	"pipelinedht/cmd/dht/cli"
	"pipelinedht/cmd/dht/clitest"
	"pipelinedht/cmd/dht/objstore"
	"pipelinedht/cmd/dht/repository"
	"pipelinedht/httpapi/client"
)

// leaveOnePiece saves one partition as a piece, and is interrupted in the next.
func leaveOnePiece(t *testing.T, address, dir string) {
	store, err := objstore.Open(dir, objstore.Options{})
	if err != nil {
		t.Fatal(err)
	}
	defer store.Close()
	writer, err := repository.NewWriter(t.Context(), store)
	if err != nil {
		t.Fatal(err)
	}
	defer writer.Close()
	c := client.New(address)
	defer c.Close()

	ctx, interrupt := context.WithCancel(t.Context())
	defer interrupt()
	err = writer.Fill(ctx, c, repository.AddOptions{Progress: func(partitions, _, _ int) {
		if partitions == 2 {
			interrupt()
		}
	}})
	if err == nil || ctx.Err() == nil {
		t.Fatalf("got %v, want an interruption", err)
	}
}

func TestIncrementalBackupsContinueWhileFullBackupResumes(t *testing.T) {
	t.Parallel()
	n, dir := dht.StartNode(t, nil), t.TempDir()
	for i := range 20 {
		runAll(t, n, fmt.Sprintf("put kept/%d v", i), fmt.Sprintf("put deleted/%d v", i))
	}
	runAll(t, n, "backup "+dir)
	leaveOnePiece(t, n.Address, dir)
	runAll(t, n, "del -r --yes deleted/")

	ctx, stop := context.WithTimeout(t.Context(), time.Minute)
	defer stop()
	var kinds string
	onPoint := func(line []byte) {
		kinds += strings.Fields(string(line))[1]
		if strings.HasSuffix(kinds, "full:") {
			stop()
		}
	}
	var messages clitest.Buffer
	p := &cli.Program{Commands: dht, Stdout: lineWriter(onPoint), Stderr: &messages, LookupEnv: clitest.FakeEnv(nil)}
	status := p.Run(ctx, []string{"backup", dir, "--every", "1s", "--addr", n.Address})

	if status != cli.ExitOK || !strings.HasSuffix(kinds, "increment:full:") || strings.Contains(messages.String(), "25 %") {
		t.Errorf("got exit status %d, the points %q and %q", status, kinds, &messages)
	}
	n.Run(t, "", "restore", dir).Expect(t, "restore", cli.ExitOK, "20 keys are now as in the backup, 0 have a later value, 0 failed\n")
}
