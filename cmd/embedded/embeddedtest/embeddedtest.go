// Package embeddedtest runs a cluster inside a test's process.
package embeddedtest

import (
	"context"
	"encoding/json"
	"fmt"
	"log/slog"
	"sync"
	"testing"
	"time"

	"pipelinedht/cmd/embedded"
	"pipelinedht/cmd/internal/status"
	"pipelinedht/httpapi/client"
)

const (
	clusterSize = 3
	// startTimeout is generous, for a busy CI machine.
	startTimeout = 2 * time.Minute
	pollInterval = 50 * time.Millisecond
)

// Cluster starts three nodes in memory, named peer1 to peer3, on free loopback ports. It returns when each node has a
// replica of every partition, so the test may close any one of them and loses no key. If the cluster does not start,
// the test fails.
//
// The nodes are closed when the test ends. Their warnings and errors go to its log.
func Cluster(t testing.TB) []*embedded.Node {
	t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), startTimeout)
	defer cancel()

	log := slog.New(slog.NewTextHandler(t.Output(), &slog.HandlerOptions{Level: slog.LevelWarn}))
	var nodes []*embedded.Node
	t.Cleanup(func() { closeAll(t, nodes) })
	for i := range clusterSize {
		cfg := embedded.Config{Name: fmt.Sprintf("peer%d", i+1), Logger: log}
		if i > 0 {
			cfg.Join = []string{nodes[0].Addr()}
		}
		n, err := embedded.Start(ctx, cfg)
		if err != nil {
			t.Fatalf("%s: %v", cfg.Name, err)
		}
		nodes = append(nodes, n)
	}

	if err := awaitSettled(ctx, nodes[0]); err != nil {
		t.Fatalf("the cluster has not settled: %v", err)
	}
	return nodes
}

func closeAll(t testing.TB, nodes []*embedded.Node) {
	var wg sync.WaitGroup
	for i, n := range nodes {
		wg.Go(func() {
			if err := n.Close(); err != nil {
				t.Errorf("peer%d: %v", i+1, err)
			}
		})
	}
	wg.Wait()
}

// awaitSettled waits until the cluster of n has all nodes, and all replicas are in sync.
func awaitSettled(ctx context.Context, n *embedded.Node) error {
	c := client.New("http://" + n.Addr()) // DHT_CA would turn TLS on for an address without a scheme
	defer c.Close()

	for {
		var s status.Status
		text, err := c.Status(ctx)
		if err == nil {
			err = json.Unmarshal(text, &s)
		}

		isSettled := s.Settled && s.Health == status.Healthy && len(s.Nodes) == clusterSize
		if err != nil || isSettled {
			return err
		}

		select {
		case <-ctx.Done():
			return fmt.Errorf("%d nodes, %s: %q", len(s.Nodes), s.Health, s.Reasons)
		case <-time.After(pollInterval):
		}
	}
}
