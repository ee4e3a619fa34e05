package member

import (
	"log/slog"
	"testing"

	"pipelinedht/partition"
	"pipelinedht/partition/storage"
	"pipelinedht/tests/harness"
)

func TestAppliedVersionIsHighestTermOfAnyReplica(t *testing.T) {
	store, err := storage.Open(storage.Options{Memory: 1 << 20, Logger: slog.New(slog.DiscardHandler)})
	harness.Must(t, err)
	defer store.Close()
	var cfg Config
	cfg.Host.Store = store
	cfg.Record.Generation = 1

	for id, term := range []partition.Term{5, 9, 7} {
		slot, err := store.Create(cfg.Record.Generation, partition.ID(id))
		harness.Must(t, err)
		record := partition.LogRecord{ID: partition.EntryID{Term: term, Seq: 1}, Kind: partition.EntryPut, Key: []byte("k"), Timestamp: 1}
		batch := store.NewBatch()
		batch.Append(slot, &partition.Entry{LogRecord: record}, 0)
		harness.Must(t, batch.Commit())
	}

	if got := cfg.appliedVersion(); got != 9 {
		t.Errorf("got version %d, want 9", got)
	}
}
