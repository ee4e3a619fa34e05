package rpc

import (
	"reflect"
	"slices"
	"testing"

	"pipelinedht/partition"
	"pipelinedht/tests/golden"
)

// sentRecord returns a record with every field set that responses carry, also those that Record gains later.
// Responses have no tombstones, and a TTL in place of the expiry.
func sentRecord() partition.Record {
	rec := golden.Filled[partition.Record]()
	rec.Tombstone, rec.Expires = false, 0
	return rec
}

func TestWriteRequestKeepsEveryOpField(t *testing.T) {
	want := &Write{Op: golden.Filled[partition.Op]()}
	// No valid operation has all fields, so they are spread over two.
	add, put := want.Op, want.Op
	add.Kind, add.KeepExpiry, add.Value = partition.OpAdd, false, []byte{}
	put.Kind, put.TTL, put.Add = partition.OpPut, 0, partition.Add{}
	for _, want.Op = range []partition.Op{add, put} {
		got, err := DecodeRequest(concatParts(EncodeRequest(want)))
		if err != nil || !reflect.DeepEqual(got, want) {
			t.Errorf("got %+v, %v, want %+v", got, err, want)
		}
	}
}

func TestReadResponseKeepsEveryRecordField(t *testing.T) {
	checkResponseRoundTrip(t, new(Read), &Read{Result: partition.Result{Found: true, TTL: 1, Record: sentRecord()}})
}

// Listings and changefeeds encode their items in the same way.
func TestSnapshotPageKeepsEveryRecordField(t *testing.T) {
	item := partition.Listed{Key: []byte("key"), TTL: 1, LeftOut: true, Record: sentRecord()}
	item.Record.LeftOut = 0 // an item has a flag for that, not the length
	checkResponseRoundTrip(t, new(SnapshotPage), &SnapshotPage{After: item.Key, Items: []partition.Listed{item}})
}

func checkResponseRoundTrip(t *testing.T, got, want Call) {
	t.Helper()
	if err := DecodeResponse(got, concatParts(EncodeResponse(want, nil))); err != nil || !reflect.DeepEqual(got, want) {
		t.Errorf("got %+v, %v, want %+v", got, err, want)
	}
}

func concatParts(head, rest []byte) []byte { return slices.Concat(head, rest) }
