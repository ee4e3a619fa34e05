package node

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"pipelinedht/cmd/internal/node/datadir"
	"pipelinedht/cmd/internal/node/merger"
	"pipelinedht/partition"
	"pipelinedht/partition/admin"
	"pipelinedht/tests/harness"
	"pipelinedht/tests/pipenet"
)

// A write to a node whose join waits for an earlier merge wins over the cluster's earlier writes, however long that
// merge takes.
func TestJoinKeepsWritesMadeWhileEarlierMergeFinishes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		network := pipenet.New()
		a, b := startNode(t, network, "a"), startNode(t, network, "b")
		resume := blockMerge(t, b, "brought")
		joined := make(chan error, 1)
		go func() {
			ctx, cancel := context.WithTimeout(t.Context(), 5*time.Minute)
			defer cancel()
			_, err := b.Join(ctx, []admin.Contact{{Name: "a", Address: a.Address()}})
			joined <- err
		}()

		time.Sleep(time.Second)
		put(t, a, "k", "older")
		time.Sleep(time.Second)
		put(t, b, "k", "newer")
		resume()
		harness.Must(t, <-joined)

		for _, n := range []*Node{a, b} {
			expectValue(t, n, "k", "newer")
			expectValue(t, n, "brought", "v")
		}
	})
}

// blockMerge gives a standalone node an unfinished merge of key, and blocks it until resume is called.
func blockMerge(t *testing.T, n *Node, key string) (resume func()) {
	t.Helper()
	intent := merger.Intent{From: n.state.Get().LastGeneration + 1, Partitions: 1, Cluster: 1}
	slot, err := n.store.Create(intent.From, 0)
	if err != nil {
		t.Fatal(err)
	}

	e := partition.Entry{Value: []byte("v"), LogRecord: partition.LogRecord{
		ID: partition.EntryID{Term: 1, Seq: 1}, Kind: partition.EntryPut, Key: []byte(key), Timestamp: 1,
	}}
	b := n.store.NewBatch()
	b.Append(slot, &e, e.ID.Seq)
	if err := b.Commit(); err != nil {
		t.Fatal(err)
	}

	if err := n.state.Update(func(s *datadir.State) { s.LastGeneration, s.Merge = intent.From, &intent }); err != nil {
		t.Fatal(err)
	}

	held := make(chan struct{})
	mg, err := merger.New(n.ctx, merger.Config{
		Store: n.store, Intent: intent, Now: time.Now, Timeout: requestTimeout, Log: n.log,
		Write: func(ctx context.Context, op partition.Op) (partition.Outcome, partition.Info, error) {
			select {
			case <-held:
				return n.writeMerge(ctx, op)
			case <-ctx.Done():
				return partition.Outcome{}, partition.Info{}, partition.ErrUnavailable
			}
		},
	})
	if err != nil {
		t.Fatal(err)
	}

	n.merger.Store(mg)
	return func() { close(held) }
}

func put(t *testing.T, n *Node, key, value string) {
	t.Helper()
	_, _, err := n.table.Write(t.Context(), partition.Op{Kind: partition.OpPut, Key: []byte(key), Value: []byte(value)})
	harness.Must(t, err)
}

func expectValue(t *testing.T, n *Node, key, want string) {
	t.Helper()
	result, err := n.table.Get(t.Context(), []byte(key), 64)
	harness.Must(t, err)
	defer result.Close()

	if got := string(result.Record.Value); got != want {
		t.Errorf("%s through %s: got %q, want %q", key, n.Name(), got, want)
	}
}
