package storage_test

import (
	"bytes"
	"math"
	"strings"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"pipelinedht/partition"
	"pipelinedht/partition/storage"
)

func TestLogRecordRoundTrip(t *testing.T) {
	s := open(t, vfs.NewMem())
	slot := create(t, s, 1, 0)
	want := []partition.LogRecord{
		{ID: partition.EntryID{Term: 1, Seq: 1}, Kind: partition.EntryPut, Timestamp: 10, Key: []byte("a")},
		{ID: partition.EntryID{Term: 1, Seq: 2}, Kind: partition.EntryDelete, Existed: true, Timestamp: 11, Key: []byte("a"),
			Op: partition.OpID{Node: 1 << 63, Incarnation: 2, Counter: math.MaxUint64}},
		{ID: partition.EntryID{Term: 9, Seq: 3}, Kind: partition.EntryTombstone, KeepsTimestamp: true, Timestamp: 3, Key: []byte{0, 1}},
		{ID: partition.EntryID{Term: 9, Seq: 4}, Kind: partition.EntryPut, Sum: -1 << 63, Timestamp: 12, Key: []byte("a")},
	}

	commit(t, s, func(b *storage.Batch) {
		for i := range want {
			b.Append(slot, &partition.Entry{LogRecord: want[i]}, 0)
		}
	})

	for after := range len(want) + 1 {
		i := after
		err := s.Log(slot, partition.Seq(after), func(r partition.LogRecord) bool {
			if i >= len(want) || !bytes.Equal(r.Key, want[i].Key) || r.ID != want[i].ID || r.Kind != want[i].Kind ||
				r.KeepsTimestamp != want[i].KeepsTimestamp || r.Existed != want[i].Existed || r.Op != want[i].Op || r.Sum != want[i].Sum || r.Timestamp != want[i].Timestamp {
				t.Errorf("after %d: record %+v", after, r)
			}
			i++
			return true
		})
		if err != nil || i != len(want) {
			t.Errorf("after %d: log ends at %d, %v, want %d", after, i, err, len(want))
		}
	}
}

// The bytes on disk, as doc.go specifies them. A change here needs a new format version.
func TestLayoutOnDisk(t *testing.T) {
	fs := vfs.NewMem()
	s := openNoCleanup(t, fs)
	if err := s.SetMeta(map[string][]byte{"name": []byte("peer1")}); err != nil {
		t.Fatal(err)
	}
	slot := create(t, s, 8, 0x0102)
	commit(t, s, func(b *storage.Batch) {
		e := put(5, 1, "k", "value")
		e.Timestamp, e.KeepsTimestamp, e.Existed = 0x1122334455667788, true, true
		e.Op = partition.OpID{Node: 0xa1a2a3a4a5a6a7a8, Incarnation: 0xb1b2, Counter: 0xc1c2c3}
		b.Append(slot, put(5, 1, "gone", "x"), 0)
		e.ID.Seq = 2
		b.Append(slot, e, 1)
		b.Append(slot, remove(6, 3, "t", true), 2)
		b.Append(slot, remove(6, 4, "gone", false), 2)
		b.Trim(slot, 1)
		b.SetMissing(slot, &partition.Missing{Everything: true, After: 9, Keys: [][]byte{[]byte("e1"), []byte("")}})
	})
	closeStore(t, s)

	want := strings.Join([]string{
		// Slot 0: format, next slot, catalog, metadata.
		"0000000000000000" + "01 -> 01",
		"0000000000000000" + "02 -> 02",
		"0000000000000000" + "03" + "0000000000000008" + "00000102 -> 01" + "00" + "00",
		"0000000000000000" + "04" + "6e616d65 -> 7065657231",
		// Slot 1. Base: sequence, term, timestamp, commit.
		"0000000000000001" + "01 -> 01" + "05" + "ec07" + "02",
		// Missing: flags, after, number of keys, keys.
		"0000000000000001" + "02 -> 01" + "09" + "02" + "026531" + "00",
		// Log: kind, flags, term, node, incarnation, counter, timestamp, commit, key.
		"0000000000000001" + "03" + "0000000000000002 -> 01" + "03" + "05" + "a8cf9aadcaf4a8d1a101" + "b2e302" + "c3858706" + "88ef99abc5e88c9111" + "01" + "6b",
		"0000000000000001" + "03" + "0000000000000003 -> 03" + "02" + "06" + "00" + "00" + "00" + "eb07" + "02" + "74",
		"0000000000000001" + "03" + "0000000000000004 -> 02" + "02" + "06" + "00" + "00" + "00" + "ec07" + "02" + "676f6e65",
		// Data: CRC-32C, timestamp, flags, value.
		"0000000000000001" + "04" + "6b -> 6c633b5f" + "1122334455667788" + "00" + "76616c7565",
		"0000000000000001" + "04" + "74 -> 710c9f0d" + "00000000000003eb" + "01",
		// Tombstone index.
		"0000000000000001" + "05" + "74 -> ",
		"",
	}, "\n")
	if got := dumpDB(t, fs); got != want {
		t.Errorf("database holds\n%s\nwant\n%s", got, want)
	}
}
