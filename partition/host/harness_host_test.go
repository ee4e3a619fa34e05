package host

import (
	"context"
	"errors"
	"log/slog"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"pipelinedht/partition"
	"pipelinedht/partition/storage"
	"pipelinedht/partition/wire"
)

// noNetwork is a Net without other nodes.
type noNetwork struct{}

func (noNetwork) Send(partition.NodeID, partition.Lane, ...[]byte) bool { return false }

func (noNetwork) Call(context.Context, partition.NodeID, partition.Lane, ...[]byte) ([]byte, error) {
	return nil, wire.ErrNotSent
}

func (noNetwork) Wait(context.Context, partition.NodeID, []byte) ([]byte, error) {
	return nil, wire.ErrNotSent
}

// standaloneCluster is a map of one partition and one node, which never changes.
type standaloneCluster struct{}

func (standaloneCluster) Map() *partition.Map {
	only := []partition.NodeID{1}
	return &partition.Map{
		Version: 1, Level: partition.NewestLevel, Settings: partition.Settings{Partitions: 1, Replicas: 1},
		Peers: []partition.Peer{{ID: 1, Name: "peer1", Incarnation: 1, UpAt: 1}},
		Rows:  []partition.Row{{Epoch: 1, Term: 1, Primary: 1, InSync: only, Target: only, MinInSync: 1}},
	}
}

func (a standaloneCluster) WaitFor(ctx context.Context, wanted func(*partition.Map) bool) (*partition.Map, error) {
	if m := a.Map(); wanted(m) {
		return m, nil
	}
	<-ctx.Done()
	return nil, ctx.Err()
}

func (standaloneCluster) Leader() (partition.NodeID, bool) { return 1, true }

func (standaloneCluster) ChangeReplicas(ctx context.Context, _ []partition.Change) error {
	<-ctx.Done()
	return ctx.Err()
}

func (standaloneCluster) CloseTimestamp(ctx context.Context, _ partition.Timestamp) error {
	<-ctx.Done()
	return ctx.Err()
}

// openTest opens a standalone host on an in-memory file system.
func openTest(t *testing.T, edit func(*Config)) (h *Host, closeAll func()) {
	t.Helper()
	return openOn(t, vfs.NewMem(), edit)
}

// openOn opens a standalone host on fs, with fsync.
func openOn(t *testing.T, fs vfs.FS, edit func(*Config)) (h *Host, closeAll func()) {
	t.Helper()
	store, err := storage.Open(storage.Options{Dir: "data", FS: fs, Logger: slog.New(slog.DiscardHandler)})
	if err != nil {
		t.Fatal(err)
	}

	start := time.Now()
	cfg := Config{
		Self: 1, Incarnation: 1, Generation: 1, Store: store, Net: noNetwork{}, Cluster: standaloneCluster{}, Timeout: 2 * time.Second,
		Fatal:          func(err error) { t.Error(err) },
		MonotonicClock: func() time.Duration { return time.Since(start) },
		Logger:         slog.New(slog.DiscardHandler),
	}
	if edit != nil {
		edit(&cfg)
	}
	if h, err = Open(cfg); err != nil {
		t.Fatal(err)
	}

	return h, func() {
		if err := h.Close(); err != nil {
			t.Error(err)
		}
		if err := store.Close(); err != nil && !errors.Is(err, storage.ErrFailed) {
			t.Error(err)
		}
	}
}

// slowDown sets the delay of a disk's syncs, once its host has settled.
func slowDown(t *testing.T, h *Host, d *disk, delay time.Duration) {
	t.Helper()
	if err := write(h, "first"); err != nil {
		t.Fatal(err)
	}
	// Let the first scrub finish. On a slow disk its write would wait for a mutex, which stops simulated time.
	time.Sleep(2 * scrubDelay)
	d.delay.Store(int64(delay))
}

// wantOnly checks that err matches want, and none of the other errors that describe a request's outcome.
func wantOnly(t *testing.T, err, want error) {
	t.Helper()
	for _, kind := range []error{partition.ErrUnavailable, partition.ErrNotPrimary, partition.ErrOldID, partition.ErrUnknown} {
		if errors.Is(err, kind) != (kind == want) {
			t.Errorf("got error %v, want only %v", err, want)
		}
	}
}

// await polls until the condition holds.
func await(t *testing.T, what string, holds func() bool) {
	t.Helper()
	for deadline := time.Now().Add(10 * time.Second); !holds(); time.Sleep(time.Millisecond) {
		if time.Now().After(deadline) {
			t.Fatalf("%s: not within 10s", what)
		}
	}
}

func write(h *Host, key string) error {
	_, _, err := h.Write(context.Background(), partition.Op{Kind: partition.OpPut, Key: []byte(key), Value: []byte("v")})
	return err
}

func (h *Host) do(t *testing.T, kind partition.OpKind, key string, value []byte) {
	t.Helper()
	op := partition.Op{Kind: kind, Key: []byte(key), Value: value}
	if _, _, err := h.Write(context.Background(), op); err != nil {
		t.Fatal(err)
	}
}
