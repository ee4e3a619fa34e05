package rpc

import (
	"bytes"
	"errors"
	"fmt"
	"reflect"
	"testing"

	"pipelinedht/partition"
)

func FuzzDecodeRequest(f *testing.F) {
	f.Add(join(EncodeRequest(&Write{Op: partition.Op{
		Kind: partition.OpAdd, Attempt: 1, Term: 7, Key: []byte("hits"), Add: partition.Add{By: -1, Min: new(int64)},
	}})))
	for _, q := range sampleRequests() {
		f.Add(join(EncodeRequest(q)))
	}
	for _, s := range txnSamples {
		f.Add(join(EncodeRequest(s.new())))
	}
	f.Add(join(EncodeRequest(&Write{Op: partition.Op{Kind: partition.OpPut, Attempt: 1, Term: 7, Key: []byte("k"), KeepExpiry: true}})))
	f.Fuzz(func(t *testing.T, body []byte) {
		q, err := DecodeRequest(body)
		if err != nil {
			return
		}
		if again, err := DecodeRequest(join(EncodeRequest(q))); err != nil || !reflect.DeepEqual(again, q) {
			t.Errorf("%x decodes as %+v, and that as %+v, %v", body, q, again, err)
		}
	})
}

func FuzzDecodeResponse(f *testing.F) {
	for _, a := range sampleResponses() {
		f.Add(join(EncodeResponse(a.Call, a.err)))
	}
	f.Fuzz(func(t *testing.T, body []byte) {
		for name, sample := range sampleRequests() {
			q, again := emptyCallLike(sample), emptyCallLike(sample)
			err := DecodeResponse(q, body)
			if errors.Is(err, errMalformedResponse) {
				continue
			}
			second := DecodeResponse(again, join(EncodeResponse(q, err)))
			if fmt.Sprint(second) != fmt.Sprint(err) || !bytes.Equal(join(EncodeResponse(again, second)), join(EncodeResponse(q, err))) {
				t.Errorf("%s: %x decodes as %+v, %v, and that as %+v, %v", name, body, q, err, again, second)
			}
		}
	})
}

// A buffer that has to grow while a message is encoded doubles the memory and the time.
func TestEstimatedBufferSizeIsEnoughToEncodeLargeMessages(t *testing.T) {
	var items []partition.Listed
	var ops []*partition.Request
	for i := range 1000 {
		key, value := fmt.Append(nil, "key", i), make([]byte, 100)
		items = append(items, partition.Listed{Key: key, Record: partition.Record{Timestamp: 1797526574215038, Value: value}})
		ops = append(ops, &partition.Request{Op: partition.Op{Kind: partition.OpPut, Attempt: 1, Term: 7, Key: key, Value: value}})
	}
	for _, c := range []struct {
		q        Call
		response bool
	}{{&Batch{Requests: ops}, false}, {&SnapshotPage{Items: items}, true}, {&List{Page: partition.Page{Items: items}}, true}} {
		encode := EncodeRequest
		if c.response {
			encode = func(q Call) ([]byte, []byte) { return EncodeResponse(q, nil) }
		}
		head, _ := encode(c.q)
		if got := sizeHint(c.q, c.response); got < len(head) || got > 2*len(head) {
			t.Errorf("%T: a message of %d bytes has a size hint of %d", c.q, len(head), got)
		}
	}
}
