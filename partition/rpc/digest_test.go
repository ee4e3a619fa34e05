package rpc

import (
	"reflect"
	"testing"

	"pipelinedht/partition"
	"pipelinedht/partition/txn"
	"pipelinedht/tests/golden"
)

// Later releases must send the same bytes.
func TestDigestKeepsItsWireFormat(t *testing.T) {
	request := &Digest{
		Partition: 7, Range: KeyRange{From: []byte("a")}, At: partition.EntryID{Term: 3, Seq: 4}, Horizon: 5, ByKey: true,
	}
	response := &Digest{
		Range: KeyRange{To: []byte("z")}, Changed: [][]byte{[]byte("b")}, Sum: 9, Records: []Hashed{{Key: []byte("c"), Timestamp: 8, Hash: 9}},
	}

	if got, want := string(join(EncodeRequest(request))), "h\x07\x02\x01a\x00\x03\x04\x05"; got != want {
		t.Errorf("the request is %q, want %q", got, want)
	}
	if got, want := string(join(EncodeResponse(response, nil))), "\x00\x01z\x01\x01b\x09\x01\x01c\x08\x09"; got != want {
		t.Errorf("the response is %q, want %q", got, want)
	}

	if got, err := DecodeRequest(join(EncodeRequest(request))); err != nil || !reflect.DeepEqual(got, request) {
		t.Errorf("got %+v, %v, want %+v", got, err, request)
	}
	response.Records[0] = golden.Filled[Hashed]()
	checkResponseRoundTrip(t, new(Digest), response)
}

// The store strips the hidden-key prefix from these bounds, so they must have it.
func TestDigestRequestForInternalKeysRejectsUserKeyAsBound(t *testing.T) {
	for bound, want := range map[string]error{"": nil, txn.ReceiptPrefix: nil, "k": ErrMalformed} {
		q := &Digest{Range: KeyRange{Hidden: true, To: []byte(bound)}}
		if _, err := DecodeRequest(join(EncodeRequest(q))); err != want {
			t.Errorf("with the bound %q: got %v, want %v", bound, err, want)
		}
	}
}
