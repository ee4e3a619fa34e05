package host

import (
	"bytes"
	"fmt"
	"math"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"pipelinedht/partition"
	"pipelinedht/partition/replica"
)

// position returns the log position of the only replica.
func (h *Host) position(t *testing.T) partition.Position {
	t.Helper()
	replicas, err := h.cfg.Store.Replicas(1)
	if err != nil || len(replicas) != 1 {
		t.Fatalf("replicas: %+v, %v", replicas, err)
	}
	return replicas[0].Position
}

// buildChunks builds all chunks of a transfer.
func buildChunks(t *testing.T, h *Host, job replica.Job) []*replica.Chunk {
	t.Helper()
	tr := &transferReader{job: job}
	defer tr.view.Close()
	var chunks []*replica.Chunk
	limit := chunkBytes
	if job.SingleChunk {
		limit = math.MaxInt
	}
	for {
		c, err := tr.next(h.replicas, limit)
		if err != nil {
			t.Fatal(err)
		}
		if c.Index != len(chunks) || (c.Head != nil) != (c.Index == 0) || c.Transfer != job.Transfer || c.Term != job.Term {
			t.Fatalf("chunk %d: %+v", len(chunks), c)
		}
		if chunks = append(chunks, c); c.Last {
			return chunks
		}
	}
}

func TestSnapshotTransferHasEachRecordOnceInBoundedChunks(t *testing.T) {
	h := openTransferSource(t)
	const n, large = 60, 20 << 10
	for i := range n {
		h.do(t, partition.OpPut, fmt.Sprintf("key%02d", i), bytes.Repeat([]byte{byte(i)}, large))
	}
	h.do(t, partition.OpPut, "huge", make([]byte, 2*chunkBytes))
	h.do(t, partition.OpDelete, "key07", nil)

	chunks := buildChunks(t, h, replica.Job{Partition: 0, Term: 1, Transfer: 9, Snapshot: true})
	if len(chunks) < 5 {
		t.Errorf("%d chunks", len(chunks))
	}

	var keys []string
	for _, c := range chunks {
		bytes := 0
		for i, v := range c.Values {
			if bytes >= chunkBytes {
				t.Errorf("chunk %d has %d bytes before its value %d", c.Index, bytes, i)
			}
			bytes += stateSize(&v)
			keys = append(keys, string(v.Key))
			if !v.Found || v.Timestamp == 0 {
				t.Errorf("%s: %+v", v.Key, v.Timestamp)
			}
			if v.Key[0] == 'k' && (len(v.Value) != large || fmt.Sprintf("key%02d", v.Value[0]) != string(v.Key)) {
				t.Errorf("%s has the wrong value", v.Key)
			}
		}
	}

	want := []string{"huge"}
	for i := range n {
		if i != 7 {
			want = append(want, fmt.Sprintf("key%02d", i))
		}
	}
	if fmt.Sprint(keys) != fmt.Sprint(want) {
		t.Errorf("got keys %v, want %v", keys, want)
	}

	head := chunks[0].Head
	if !head.Reset || head.After != (partition.EntryID{}) || len(head.Records) != n+2 || head.Position.Last.Seq != n+2 || head.Position.Missing != nil {
		t.Errorf("head: after %v, %d records, position %+v", head.After, len(head.Records), head.Position)
	}
}

func TestDeltaHasCurrentStateOfChangedKeys(t *testing.T) {
	h := openTransferSource(t)
	for _, key := range []string{"a", "b", "c", "d"} {
		h.do(t, partition.OpPut, key, []byte("old"))
	}

	after := h.position(t).Last
	h.do(t, partition.OpPut, "c", []byte("new"))
	h.do(t, partition.OpDelete, "b", nil)
	h.do(t, partition.OpPut, "c", []byte("newer"))
	h.do(t, partition.OpPut, "e", []byte("fresh"))

	for _, whole := range []bool{false, true} {
		chunks := buildChunks(t, h, replica.Job{
			Term: 1, Transfer: 2, After: after, SingleChunk: whole, Keys: [][]byte{[]byte("x"), []byte("a"), []byte("c")},
		})
		if len(chunks) != 1 {
			t.Fatalf("%d chunks", len(chunks))
		}

		got := ""
		for _, v := range chunks[0].Values {
			got += fmt.Sprintf("%s=%s/%t ", v.Key, v.Value, v.Found)
		}
		if want := "a=old/true b=/false c=newer/true e=fresh/true x=/false "; got != want {
			t.Errorf("values %q, want %q", got, want)
		}

		labels := ""
		for _, r := range chunks[0].Head.Records {
			labels += fmt.Sprintf("%d:%s ", r.ID.Seq, r.Key)
		}
		if want := "5:c 6:b 7:c 8:e "; labels != want || chunks[0].Head.After != after || chunks[0].Head.Position.Last.Seq != 8 {
			t.Errorf("records %q, want %q; head %+v", labels, want, chunks[0].Head)
		}
	}
}

func TestLogRecoverySendsAllChangesInOneChunk(t *testing.T) {
	h := openTransferSource(t)
	for i := range 10 {
		h.do(t, partition.OpPut, fmt.Sprint("key", i), make([]byte, chunkBytes/2))
	}
	if chunks := buildChunks(t, h, replica.Job{Term: 1, SingleChunk: true}); len(chunks) != 1 || len(chunks[0].Values) != 10 {
		t.Errorf("%d chunks", len(chunks))
	}
	if chunks := buildChunks(t, h, replica.Job{Term: 1}); len(chunks) < 4 {
		t.Errorf("not whole: %d chunks", len(chunks))
	}
}

func TestValuesMoveToLaterChunksWhenLogRecordsFillFirstChunk(t *testing.T) {
	h := openTransferSource(t)
	h.do(t, partition.OpPut, "a huge one", make([]byte, 2*chunkBytes))
	for i := range 5 {
		h.do(t, partition.OpPut, fmt.Sprint("key", i, strings.Repeat("k", chunkBytes/4)), nil)
	}
	for _, job := range []replica.Job{{Term: 1, Snapshot: true}, {Term: 1}} {
		chunks := buildChunks(t, h, job)
		if first := chunks[0]; len(first.Head.Records) != 6 || len(first.Values) > 0 || first.Last {
			t.Errorf("reset %t: the first of %d chunks has %d log records and %d values",
				job.Snapshot, len(chunks), len(first.Head.Records), len(first.Values))
		}
		values := 0
		for _, c := range chunks {
			values += len(c.Values)
		}
		if values != 6 {
			t.Errorf("reset %t: got %d values, want 6", job.Snapshot, values)
		}
	}
}

//test:race
func TestTransferIsPointInTime(t *testing.T) {
	h := openTransferSource(t)
	for i := range 6 {
		h.do(t, partition.OpPut, fmt.Sprint("key", i), make([]byte, chunkBytes))
	}
	tr := &transferReader{job: replica.Job{Term: 1, Snapshot: true}}
	defer tr.view.Close()
	first, err := tr.next(h.replicas, chunkBytes)
	if err != nil || len(first.Values) != 1 {
		t.Fatal(first, err)
	}
	for i := range 6 {
		h.do(t, partition.OpPut, fmt.Sprint("key", i), []byte("later"))
	}
	for i := 1; i < 6; i++ {
		c, err := tr.next(h.replicas, chunkBytes)
		if err != nil || len(c.Values) != 1 || len(c.Values[0].Value) != chunkBytes || c.Last != (i == 5) {
			t.Fatalf("chunk %d: %d values, last %t, %v", i, len(c.Values), c.Last, err)
		}
	}
}

func TestTransferOfEmptyReplicaIsOneEmptyChunk(t *testing.T) {
	h := openTransferSource(t)
	for _, reset := range []bool{false, true} {
		chunks := buildChunks(t, h, replica.Job{Term: 1, Snapshot: reset})
		if len(chunks) != 1 || len(chunks[0].Values) > 0 || chunks[0].Head.Position.LogStart != 1 || chunks[0].Head.After.Seq != 0 {
			t.Errorf("reset %t: %+v", reset, chunks[0])
		}
	}
}

func TestTransferSendsSnapshotWhenNeededLogEntriesAreTruncated(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := openTransferSource(t)
		for i := range 700 {
			h.do(t, partition.OpPut, fmt.Sprint("key", i%10), []byte("v"))
			time.Sleep(time.Second) // recent entries stay in the log
		}
		pos := h.position(t)
		if pos.LogStart == 1 {
			t.Fatal("the log was never truncated")
		}
		head := buildChunks(t, h, replica.Job{Term: 1, After: partition.EntryID{Term: 1, Seq: 5}})[0].Head
		if !head.Reset || head.After.Seq != pos.LogStart-1 || head.After.Term != 1 || len(head.Records) != int(pos.Last.Seq-head.After.Seq) {
			t.Errorf("after %v, %d records; position %+v", head.After, len(head.Records), pos)
		}
	})
}

// After a failover, an in-sync replica gets all that it lacks in one message. If that did not fit, the partition would
// never be served again.
func TestDeltaForInSyncReplicaFitsOneMessage(t *testing.T) {
	for _, c := range []struct{ key, value int }{{1, 0}, {100, 0}, {4 << 10, 0}, {64 << 10, 0}, {1, 1 << 20}, {64 << 10, 1 << 20}} {
		t.Run(fmt.Sprintf("keys of %d bytes, values of %d", c.key, c.value), func(t *testing.T) {
			label := partition.EntryID{Term: math.MaxUint64, Seq: math.MaxUint64 >> 1}
			chunk := &replica.Chunk{Last: true, Head: &partition.TransferHead{After: label}}
			key, value := make([]byte, c.key), make([]byte, c.value)
			for range maxPartitionBytes / (c.key + c.value + inflightOverhead) {
				chunk.Head.Records = append(chunk.Head.Records, partition.LogRecord{
					ID: label, Kind: partition.EntryPut, Key: key, Timestamp: math.MaxUint64 >> 1,
					Op: partition.OpID{Node: math.MaxUint64, Incarnation: 1 << 20, Counter: 1 << 40},
				})
				chunk.Values = append(chunk.Values, partition.KeyState{
					Key: key, Found: true, Timestamp: math.MaxUint64 >> 1, Value: value,
				})
			}
			if got, limit := len(slices.Concat(replica.EncodeMessage(chunk)...)), partition.Bulk.MaxBody(); got > limit {
				t.Errorf("%d bytes, a message has at most %d", got, limit)
			}
		})
	}
}

// The receiver would treat the partial data as a complete replica.
func TestTransferFromIncompleteReplicaFails(t *testing.T) {
	h := openTransferSource(t)
	h.do(t, partition.OpPut, "k", []byte("v"))
	b := h.cfg.Store.NewBatch()
	b.SetMissing(h.replicas.slot(0), &partition.Missing{Everything: true})
	succeed(t, b.Commit())
	tr := &transferReader{job: replica.Job{Partition: 0, Term: 1, Snapshot: true}}
	defer func() { succeed(t, tr.view.Close()) }()

	if chunk, err := tr.next(h.replicas, chunkBytes); err != errIncomplete {
		t.Errorf("got %+v, %v, want %v", chunk, err, errIncomplete)
	}
}
