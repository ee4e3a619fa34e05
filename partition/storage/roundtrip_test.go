package storage

import (
	"math"
	"reflect"
	"testing"

	"pipelinedht/partition"
	"pipelinedht/tests/golden"
)

// The records are filled by reflection, so the test fails if Record gains a field that is not stored.
func TestDataFormatKeepsEveryRecordField(t *testing.T) {
	// No valid record has all fields, so they are spread over three.
	inline := golden.Filled[partition.Record]()
	segmented, tombstone := inline, partition.Record{Timestamp: inline.Timestamp, Tombstone: true, Value: []byte{}}
	inline.Tombstone, inline.LeftOut = false, 0
	segmented.Tombstone, segmented.Value = false, nil
	for _, want := range []partition.Record{inline, segmented, tombstone} {
		buf := make([]byte, dataLen(&want))
		putData(buf, &want)
		if got, err := decodeData(buf, math.MaxInt); err != nil || !reflect.DeepEqual(got, want) {
			t.Errorf("got %+v, %v, want %+v", got, err, want)
		}
	}
}
