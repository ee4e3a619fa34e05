package merger

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"pipelinedht/cmd/internal/status"
	"pipelinedht/partition"
	"pipelinedht/partition/storage"
)

const (
	formerCluster  partition.ClusterID = 1
	anotherCluster partition.ClusterID = 2
)

// oldStore returns a store with an old generation. It has partitions 0 to 3, each with the entries whose keys
// fall into it.
func oldStore(t *testing.T, origin partition.Origin, entries ...partition.Entry) *storage.Store {
	t.Helper()
	s, err := storage.Open(storage.Options{Logger: slog.New(slog.DiscardHandler)})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := s.Close(); err != nil {
			t.Error(err)
		}
	})

	moves := make(map[partition.ID]partition.Origin)
	for p := range partition.ID(4) {
		slot, err := s.Create(1, p)
		if err != nil {
			t.Fatal(err)
		}

		b := s.NewBatch()
		seq := partition.Seq(0)
		for _, e := range entries {
			if partition.Of(e.Key, 4) == p {
				seq++
				e.ID = partition.EntryID{Term: 1, Seq: seq}
				b.Append(slot, &e, seq)
			}
		}
		if err := b.Commit(); err != nil {
			t.Fatal(err)
		}
		moves[p] = origin
	}

	if origin != (partition.Origin{}) {
		if err := s.MoveReplicas(1, 2, moves, nil); err != nil {
			t.Fatal(err)
		}
	}
	return s
}

// entry returns a put, or a tombstone if value is empty.
func entry(key string, stamp partition.Timestamp, value string) partition.Entry {
	e := partition.Entry{Kind: partition.EntryPut, Key: []byte(key), Timestamp: stamp, Value: []byte(value)}
	if value == "" {
		e.Kind, e.Value = partition.EntryTombstone, nil
	}
	return e
}

// sink stands in for the cluster, and records the merged operations.
type sink struct {
	mu       sync.Mutex
	ops      []string
	hasNewer bool          // the cluster has a later record of everything
	hold     chan struct{} // if set, writes block until it is closed, unless their key equals free
	free     string
}

func (s *sink) write(ctx context.Context, op partition.Op) (partition.Outcome, partition.Info, error) {
	if s.hold != nil && string(op.Key) != s.free {
		select {
		case <-s.hold:
		case <-ctx.Done():
			return partition.Outcome{}, partition.Info{}, partition.ErrUnavailable
		}
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	kind := map[partition.OpKind]string{partition.OpImport: "put", partition.OpImportDelete: "delete"}[op.Kind]
	s.ops = append(s.ops, fmt.Sprintf("%s %s=%s at %d", kind, op.Key, op.Value, op.Timestamp))
	return partition.Outcome{Failed: s.hasNewer, Timestamp: 1000}, partition.Info{}, nil
}

func (s *sink) got() []string {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.Sorted(slices.Values(s.ops))
}

func newTestMerger(t *testing.T, store *storage.Store, from storage.Generation, into partition.ClusterID, s *sink) *Merger {
	t.Helper()
	mg, err := New(t.Context(), Config{
		Store: store, Intent: Intent{From: from, Partitions: 4, Timestamp: 500, Cluster: into, Announced: true},
		Write: s.write, Now: time.Now, Timeout: 30 * time.Second, Log: slog.New(slog.DiscardHandler),
	})
	if err != nil {
		t.Fatal(err)
	}
	return mg
}

func TestMergeSkipsRecordsThatCameFromTargetCluster(t *testing.T) {
	kept := partition.Origin{Cluster: formerCluster, Timestamp: 100}
	entries := []partition.Entry{entry("kept", 90, "v"), entry("own", 110, "v"), entry("late", 900, "v"), entry("gone", 120, ""), entry("gone before", 80, "")}

	for _, tt := range []struct {
		name   string
		origin partition.Origin
		from   storage.Generation
		into   partition.ClusterID
		want   []string
	}{
		{"a standalone node imports its values, no later than S", partition.Origin{}, 1, anotherCluster,
			[]string{"put kept=v at 90", "put late=v at 500", "put own=v at 110"}},
		{"into the cluster that it left a node imports what came after", kept, 2, formerCluster,
			[]string{"delete gone= at 120", "put late=v at 500", "put own=v at 110"}},
		{"into another cluster a leaver imports all its values", kept, 2, anotherCluster,
			[]string{"put kept=v at 90", "put late=v at 500", "put own=v at 110"}},
	} {
		t.Run(tt.name, func(t *testing.T) {
			s := new(sink)
			mg := newTestMerger(t, oldStore(t, tt.origin, entries...), tt.from, tt.into, s)
			if err := mg.Run(t.Context()); err != nil {
				t.Fatal(err)
			}
			if got := s.got(); !slices.Equal(got, tt.want) {
				t.Errorf("imported:\ngot  %q\nwant %q", got, tt.want)
			}
		})
	}
}

// The cluster refuses listings and requests for missing keys for as long as the merge reads.
func TestMergeDoesNotReadUnchangedReplicasOfIntactPartitions(t *testing.T) {
	var entries []partition.Entry
	for i := range 100 {
		entries = append(entries, entry(fmt.Sprint("key", i), 90, "v"))
	}
	store := oldStore(t, partition.Origin{Cluster: formerCluster, Timestamp: 100}, entries...)

	for fate, wantMerged := range map[Fate]int{Intact: 0, GivenUp: len(entries)} {
		s := new(sink)
		mg := newTestMerger(t, store, 2, formerCluster, s)
		checks := 0 // each record that is read needs one
		mg.Intent.Version = 1
		mg.Fate = func(partition.ID, partition.RingVersion) Fate {
			checks++
			return fate
		}
		if err := mg.Run(t.Context()); err != nil || len(s.got()) != wantMerged || (fate == Intact && checks != mg.Intent.Partitions) {
			t.Errorf("fate %v: got %v, %d writes and %d checks, want %d writes, and one check for each intact partition",
				fate, err, len(s.got()), checks, wantMerged)
		}
	}
}

// The partition may restart empty while the request retries. The request would then find its key missing.
func TestRequestedKeyIsRefusedUntilFateOfItsPartitionIsDecided(t *testing.T) {
	s := new(sink)
	store := oldStore(t, partition.Origin{Cluster: formerCluster, Timestamp: 100}, entry("k", 90, "v"))
	mg := newTestMerger(t, store, 2, formerCluster, s)
	fate := Undecided
	mg.Intent.Version = 1
	mg.Fate = func(partition.ID, partition.RingVersion) Fate { return fate }

	if err := mg.MergeKey(t.Context(), []byte("k")); !errors.Is(err, partition.ErrUnavailable) || !errors.Is(err, partition.ErrNodesMissing) {
		t.Errorf("while undecided: got %v, want ErrUnavailable and ErrNodesMissing", err)
	}

	fate = GivenUp
	if err := mg.MergeKey(t.Context(), []byte("k")); err != nil || !slices.Equal(s.got(), []string{"put k=v at 90"}) {
		t.Errorf("once given up: got %v and the writes %q, want the key imported", err, s.got())
	}
}

func TestMergeCountsKeyAsLostIfClusterHasNewerValue(t *testing.T) {
	mg := newTestMerger(t, oldStore(t, partition.Origin{}, entry("a", 1, "v"), entry("b", 2, "v")), 1, anotherCluster, &sink{hasNewer: true})
	if err := mg.Run(t.Context()); err != nil {
		t.Fatal(err)
	}
	if got, want := mg.Progress(), (status.MergeCounts{Lost: 2}); got != want {
		t.Errorf("progress: got %+v, want %+v", got, want)
	}
}

func TestRequestedKeyIsMergedOnceAheadOfOtherKeys(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var entries []partition.Entry
		for i := range 100 {
			entries = append(entries, entry(fmt.Sprint("key", i), 1, "v"))
		}
		s := &sink{hold: make(chan struct{}), free: "key99"}
		mg := newTestMerger(t, oldStore(t, partition.Origin{}, entries...), 1, anotherCluster, s)
		done := make(chan error, 1)
		go func() { done <- mg.Run(t.Context()) }()
		synctest.Wait()

		for range 2 {
			if err := mg.MergeKey(t.Context(), []byte("key99")); err != nil {
				t.Fatal(err)
			}
		}
		if got := s.got(); !slices.Equal(got, []string{"put key99=v at 1"}) {
			t.Errorf("imported before their turn: got %q", got)
		}

		if err := mg.MergeKey(t.Context(), []byte("not among them")); err != nil {
			t.Errorf("import a key that is not to be imported: %v", err)
		}

		// If the request times out, the merge of its key continues.
		ctx, cancel := context.WithTimeout(t.Context(), 1)
		defer cancel()
		if err := mg.MergeKey(ctx, []byte("key50")); !errors.Is(err, partition.ErrUnavailable) {
			t.Errorf("import a key that is held up: got %v, want ErrUnavailable", err)
		}

		close(s.hold)
		if err := <-done; err != nil {
			t.Fatal(err)
		}
		if got := mg.Progress().Merged; got != 100 || len(s.got()) != 100 {
			t.Errorf("imported: counted %d, written %d, want 100 each", got, len(s.got()))
		}
		if err := mg.MergeKey(t.Context(), []byte("key1")); err != nil || len(s.got()) != 100 {
			t.Errorf("import after the end: error %v, %d written", err, len(s.got()))
		}
	})
}

func TestMergeRetryDoesNotExtendTTL(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		short, long := entry("short", 1, "v"), entry("long", 1, "v")
		short.Expires = partition.Time(time.Now().Add(time.Minute).UnixMicro())
		long.Expires = partition.Time(time.Now().Add(time.Hour).UnixMicro())
		mg := newTestMerger(t, oldStore(t, partition.Origin{}, short, long), 1, anotherCluster, nil)
		start := time.Now()
		mg.Write = func(_ context.Context, op partition.Op) (partition.Outcome, partition.Info, error) {
			waited := time.Since(start)
			if waited < 2*time.Minute {
				return partition.Outcome{}, partition.Info{}, partition.ErrUnavailable
			}
			if string(op.Key) != "long" || (op.TTL+waited).Round(time.Millisecond) != time.Hour {
				t.Errorf("after %v: %s is to live for %v", waited, op.Key, op.TTL)
			}
			return partition.Outcome{}, partition.Info{}, nil
		}
		if err := mg.Run(t.Context()); err != nil {
			t.Fatal(err)
		}
	})
}

func TestMergeStopsOnCancel(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		mg := newTestMerger(t, oldStore(t, partition.Origin{}, entry("a", 1, "v")), 1, anotherCluster, &sink{hold: make(chan struct{})})
		ctx, cancel := context.WithCancel(t.Context())
		done := make(chan error, 1)
		go func() { done <- mg.Run(ctx) }()
		synctest.Wait()
		cancel()
		if err := <-done; !errors.Is(err, context.Canceled) {
			t.Errorf("error: got %v, want context.Canceled", err)
		}
		if mg.IsFinished() {
			t.Error("counts as finished")
		}
	})
}
