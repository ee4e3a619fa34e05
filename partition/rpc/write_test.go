package rpc

import (
	"reflect"
	"testing"

	"pipelinedht/partition"
)

// testdata/release.txt has no sample of OpAdd: the release that wrote it does not know it.
func TestWriteAddRoundTrip(t *testing.T) {
	limit := int64(-3)
	for _, add := range []partition.Add{{}, {By: 1 << 62, Max: &limit}, {By: -1 << 63, Min: &limit}, {By: 1, Max: new(int64), Min: &limit}} {
		op := partition.Op{Kind: partition.OpAdd, Attempt: 1, Term: 7, Key: []byte("hits"), Value: []byte{}, Add: add}
		sent := partition.Outcome{Failed: true, NoNumber: add.By == 0, Sum: add.By, Timestamp: 7}
		q, err := DecodeRequest(join(EncodeRequest(&Write{Op: op})))
		if err != nil || !reflect.DeepEqual(q, &Write{Op: op}) {
			t.Errorf("%+v arrives as %+v, %v", op, q, err)
		}
		one := &Write{Op: op}
		err = DecodeResponse(one, join(EncodeResponse(&Write{Op: op, Outcome: sent}, nil)))
		if err != nil || one.Outcome != sent {
			t.Errorf("%+v comes back as %+v, %v", sent, one.Outcome, err)
		}
		batch := func(out partition.Outcome) *Batch {
			return &Batch{Requests: []*partition.Request{{Op: op, Outcome: out}}}
		}
		many := batch(partition.Outcome{})
		err = DecodeResponse(many, join(EncodeResponse(batch(sent), nil)))
		if err != nil || many.Requests[0].Outcome != sent {
			t.Errorf("in a batch %+v comes back as %+v, %v", sent, many.Requests[0].Outcome, err)
		}
	}
}

func TestRingCheckIsSentAsSweepWithRingVersion(t *testing.T) {
	for since, want := range map[partition.RingVersion]partition.OpKind{0: partition.OpSweep, 12: partition.OpCheckRing} {
		encode := func(kind partition.OpKind) []byte {
			return concatParts(EncodeRequest(&Write{Op: partition.Op{Kind: kind, Attempt: 1, Term: 7, Since: since, Key: []byte("k")}}))
		}
		sent := encode(partition.OpSweep)
		if got := encode(want); string(got) != string(sent) {
			t.Errorf("with the ring version %d: got the bytes %x, want %x", since, got, sent)
		}
		if got, ok := DecodeWrite(sent); !ok || got.Op.Kind != want {
			t.Errorf("with the ring version %d: decoded %+v, want the kind %d", since, got, want)
		}
	}
}
