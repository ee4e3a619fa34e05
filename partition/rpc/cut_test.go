package rpc

import (
	"reflect"
	"testing"
	"time"

	"pipelinedht/partition"
)

func TestCutRequestsKeepEveryField(t *testing.T) {
	for _, want := range []Call{
		&CutStep{Kind: ReserveCut, Cut: 1<<63 | 1, Partitions: []partition.ID{0, 3, 1023}},
		&CutPage{Cut: 7, Partition: 700, Prefix: []byte("a/"), After: []byte("a/\xff"), MaxBytes: 1 << 16},
		&CutPage{Changes: true, Since: partition.EntryID{Term: 3, Seq: 900}, Prefix: []byte("a"), After: []byte("b")},
	} {
		got, err := DecodeRequest(concatParts(EncodeRequest(want)))
		if err != nil || !reflect.DeepEqual(got, want) {
			t.Errorf("got %+v, %v, want %+v", got, err, want)
		}
	}
}

func TestUnknownCutStepIsRefused(t *testing.T) {
	for _, kind := range []CutStepKind{0, LocateCut + 1} {
		if got, err := DecodeRequest(concatParts(EncodeRequest(&CutStep{Kind: kind, Cut: 1}))); err == nil {
			t.Errorf("got %+v", got)
		}
	}
}

func TestCutResponsesKeepEveryField(t *testing.T) {
	item := partition.Listed{Key: []byte("key"), TTL: 1, Record: partition.Record{Timestamp: 5, Value: []byte("v")}}
	page := SnapshotPage{View: 7, NeededBytes: 9, After: item.Key, Items: []partition.Listed{item}}
	checkResponseRoundTrip(t, new(CutStep), new(CutStep))
	checkResponseRoundTrip(t, new(CutPage), &CutPage{SnapshotPage: page, Lost: []byte("is gone")})
	locate := CutStep{Kind: LocateCut, Partitions: []partition.ID{4}}
	located := locate
	located.Last = []partition.EntryID{{Term: 3, Seq: 900}}
	checkResponseRoundTrip(t, &locate, &located)
	page.Items[0].Record.Tombstone = true
	checkResponseRoundTrip(t, &CutPage{Changes: true}, &CutPage{Changes: true, ChangesLost: true, SnapshotPage: page, Lost: []byte("x")})
	for _, page.TxnAge = range []time.Duration{0, time.Second, partition.NoTxn} {
		checkResponseRoundTrip(t, new(SnapshotPage), &page)
	}
}
