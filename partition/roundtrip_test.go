package partition_test

import (
	"reflect"
	"testing"

	"pipelinedht/partition"
	"pipelinedht/tests/golden"
)

// wholeRecord returns a live record with its value and every other field set, also those that Record gains later.
func wholeRecord() partition.Record {
	rec := golden.Filled[partition.Record]()
	rec.Tombstone, rec.LeftOut = false, 0
	return rec
}

func TestConvertingLogEntryToKeyStateKeepsEveryRecordField(t *testing.T) {
	want := wholeRecord()
	e := partition.Entry{Value: want.Value, Expires: want.Expires}
	e.Kind, e.Timestamp = partition.EntryPut, want.Timestamp
	if got := e.State(); !got.Found || !reflect.DeepEqual(got.Record, want) {
		t.Errorf("got %+v, want the record %+v", got, want)
	}
}

func TestImportOperationKeepsEveryRecordField(t *testing.T) {
	const now = partition.Time(1)
	want := wholeRecord()
	want.Expires += now
	op := partition.ImportOf([]byte("key"), &want, now)
	got := partition.Record{Timestamp: op.Timestamp, Expires: now.After(op.TTL), Value: op.Value}
	if op.Kind != partition.OpImport || !reflect.DeepEqual(got, want) {
		t.Errorf("%+v imports %+v, want %+v", op, got, want)
	}
}
