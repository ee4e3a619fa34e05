package kv_test

import (
	"context"
	"slices"
	"testing"
	"time"

	"pipelinedht/partition"
	"pipelinedht/partition/kv"
)

// emptiedTable has a changefeed with a large value for two keys, and a checkpoint. The key "gone" no longer exists.
type emptiedTable struct{ *fakeTable }

func (e emptiedTable) Changefeed(_ context.Context, _ partition.Changefeed, f func([]partition.Event) error) error {
	put := func(key string) partition.Event {
		return partition.Event{Kind: partition.EventPut, Item: partition.Listed{Key: []byte(key), LeftOut: true}}
	}
	return f([]partition.Event{put("kept"), put("gone"), {Kind: partition.EventSynced}})
}

func (e emptiedTable) Get(ctx context.Context, key []byte, maxBytes int) (partition.Result, error) {
	if string(key) == "gone" {
		return partition.Result{}, nil
	}
	return e.fakeTable.Get(ctx, key, maxBytes)
}

// eventLog is a WatchSink that has a line for each event.
type eventLog []string

func (l *eventLog) Put(_ partition.ID, e kv.Entry) error {
	*l = append(*l, "put "+string(e.Key))
	return nil
}

func (l *eventLog) Delete(_ partition.ID, key []byte)          { *l = append(*l, "delete "+string(key)) }
func (l *eventLog) Reset(partition.ID, bool)                   { *l = append(*l, "reset") }
func (l *eventLog) Synced(partition.Checkpoint, time.Duration) { *l = append(*l, "synced") }
func (l *eventLog) Flush() error                               { return nil }

// Without any event for the key, the client would keep a value that was overwritten before the checkpoint.
func TestWatchSendsDeleteIfLargeValueIsGone(t *testing.T) {
	table := emptiedTable{&fakeTable{value: []byte("v\x00"), cluster: ownCluster}}
	watch, err := kv.New(kv.Config{Table: table, Cluster: table}).Watch(kv.Caller{}, partition.Changefeed{}, true)
	if err != nil {
		t.Fatal(err)
	}
	defer watch.Close()

	var got eventLog
	err = watch.Run(t.Context(), &got)

	if want := []string{"put kept", "delete gone", "synced"}; err != nil || !slices.Equal(got, want) {
		t.Errorf("got %q and the error %v, want %q", got, err, want)
	}
}
