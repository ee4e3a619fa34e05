package client

import (
	"bytes"
	"context"
	"errors"
	"io"
	"path/filepath"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"pipelinedht/httpapi/record"
	"pipelinedht/httpapi/record/backupfile"
)

// spooledValue is large enough that a partition spills to its spool's file.
const spooledValue = 700 << 10

func TestBackupAndRestoreUseAllPrimariesAtOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := &fakeCluster{valueBytes: spooledValue}
		c := f.start(t)
		b := mustBackUp(t, c, func() {})
		if f.maxBusy != 3 || f.forwarded != 0 {
			t.Errorf("backup: %d nodes worked at once, and %d partitions were forwarded, want 3 and 0", f.maxBusy, f.forwarded)
		}
		f.maxBusy = 0
		if f.restoreAll(t, c, b, func() {}); f.maxBusy != 3 || f.forwarded != 0 {
			t.Errorf("restore: %d nodes worked at once, and %d keys were forwarded, want 3 and 0", f.maxBusy, f.forwarded)
		}
	})
}

func TestBackupAndRestoreWorkThroughOneNodeAlone(t *testing.T) {
	for _, f := range []*fakeCluster{{valueBytes: 10, unreachable: true}, {valueBytes: 10, needsToken: true}} {
		synctest.Test(t, func(t *testing.T) {
			c := f.start(t)
			c.Waits = func(err error) { t.Errorf("Waits was called with %v", err) }
			f.restoreAll(t, c, mustBackUp(t, c, func() {}), func() {})
		})
	}
}

func TestBackupAndRestoreKeepNoRequestOpenWhileCallerStalls(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := &fakeCluster{valueBytes: spooledValue}
		c := f.start(t)
		stall := func() {
			time.Sleep(10 * time.Second)
			f.locked(func() {
				if len(f.open) > 0 {
					t.Errorf("while the caller is stalled, these nodes have open requests: %v", f.open)
				}
			})
			time.Sleep(time.Hour)
		}
		b := mustBackUp(t, c, stall)
		if got := f.requests[fakeNode(0)] + f.requests[fakeNode(1)] + f.requests[fakeNode(2)]; got != fakePartitions {
			t.Errorf("%d partitions were read in %d requests", fakePartitions, got)
		}
		f.restoreAll(t, c, b, stall)
	})
}

// The node times out on the partition that is being written, and the backup reads it again.
func TestBackupAndRestoreTolerateSlowCallerWithoutTempFiles(t *testing.T) {
	t.Setenv("TMPDIR", filepath.Join(t.TempDir(), "missing"))
	synctest.Test(t, func(t *testing.T) {
		f := &fakeCluster{valueBytes: spooledValue}
		c := f.start(t)
		stall := func() { time.Sleep(70 * time.Second) }
		f.restoreAll(t, c, mustBackUp(t, c, stall), stall)
	})
}

// If a stream waited for the writer with its request open, the node would time out, and the file would fill up with
// incomplete snapshots.
func TestSlowBackupWritesEachPartitionOnceWithoutTempFiles(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := &fakeCluster{valueBytes: spooledValue}
		ctx, cancel := context.WithTimeout(t.Context(), time.Hour)
		defer cancel()
		var file bytes.Buffer
		options := BackupOptions{TempDir: filepath.Join(t.TempDir(), "missing"), Progress: func(int, int, int) { time.Sleep(2 * time.Minute) }}
		if _, err := f.start(t).BackupWith(ctx, &file, options); err != nil {
			t.Fatal(err)
		}
		b, err := backupfile.Scan(&file, nil)
		if err != nil || b.Keys != fakeKeys {
			t.Fatalf("got %+v, %v", b, err)
		}
		if slices.Max(b.Attempts) != 1 {
			t.Errorf("the partitions were written %v times", b.Attempts)
		}
	})
}

func TestRestoreYieldsResultsInBackupOrder(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := (&fakeCluster{valueBytes: 100 << 10}).start(t)
		b := mustBackUp(t, c, func() {})
		var got, want []string
		for o := range b.Operations(Restoring{}) {
			want = append(want, o.Key)
		}
		for a, err := range c.Restore(t.Context(), b, Restoring{}) {
			if err != nil {
				t.Fatal(err)
			}
			got = append(got, a.Key)
		}
		if len(got) != fakeKeys || !slices.Equal(got, want) {
			t.Errorf("got %v, want %v", got, want)
		}
	})
}

// A parallel restore has a stream for each worker and primary, and most of them are idle.
func TestRestoreStreamRetainsNoValuesWhenIdle(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, _ := withDeadlines(t.Context())
		s, err := new(fakeCluster).start(t).session().discover(ctx)
		if err != nil {
			t.Fatal(err)
		}
		stream := restoreStream{retrier: s.longRetrier()}
		stream.pending = []savedRecord{{Record: record.Record{Key: "k", Value: []byte("v"), Version: 7}}}
		if results, err := stream.send(ctx, new(Restoring).merge); len(results) != 1 || err != nil {
			t.Fatalf("got %v, %v", results, err)
		}
		for _, o := range stream.pending[:cap(stream.pending)] {
			if o.Value != nil {
				t.Errorf("the value of %s cannot be collected", o.Key)
			}
		}
	})
}

type failingWriter struct{}

func (failingWriter) Write([]byte) (int, error) { return 0, io.ErrClosedPipe }

// synctest fails the test if a goroutine leaks.
func TestBackupAndRestoreStopWhenCallerStopsConsumingOutput(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := &fakeCluster{valueBytes: spooledValue}
		c := f.start(t)
		if _, err := c.Backup(t.Context(), failingWriter{}, func(int, int, int) {}); !errors.Is(err, io.ErrClosedPipe) {
			t.Errorf("backup: got %v, want the writer's error", err)
		}
		b := mustBackUp(t, c, func() {})
		for _, parallel := range []bool{false, true} {
			f.locked(func() { clear(f.restored) })
			for range c.Restore(t.Context(), b, Restoring{Parallel: parallel}) {
				break
			}
			time.Sleep(time.Minute)
			f.locked(func() {
				if len(f.restored) == fakeKeys {
					t.Errorf("the restore has continued (parallel: %v)", parallel)
				}
			})
		}
	})
}
