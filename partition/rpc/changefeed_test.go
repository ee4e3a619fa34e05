package rpc

import (
	"fmt"
	"reflect"
	"testing"

	"pipelinedht/partition"
)

func TestPollWithSeveralPrefixesHasStableWireFormat(t *testing.T) {
	sent := &Poll{Version: 41, Prefix: []byte("a"), Prefixes: Prefixes{[]byte("ab"), []byte("ac")}, KnownClosed: 7, Parts: []Part{{}}}
	request := join(EncodeRequest(sent))
	got, err := DecodeRequest(request)
	if err != nil || !reflect.DeepEqual(got, sent) {
		t.Fatalf("%+v arrives as %+v, %v", sent, got, err)
	}

	sent.Parts[0].MoveTo(partition.EntryID{Term: 3, Seq: 9})
	sent.Parts[0].Changes = []Change{{Key: []byte("ab"), Record: partition.Record{Value: []byte("v")}, Seq: 8}}
	response := join(EncodeResponse(sent, nil))
	if err := DecodeResponse(got, response); err != nil || !reflect.DeepEqual(got, sent) {
		t.Errorf("%+v comes back as %+v, %v", sent, got, err)
	}

	const want = "7004290001000001610702026162026163 000001000001030901000261620000017608"
	if got := fmt.Sprintf("%x %x", request, response); got != want {
		t.Errorf("got the messages %s, want %s", got, want)
	}
}

func TestPollWithPrefixSetIDHasStableWireFormat(t *testing.T) {
	var messages []string
	for _, prefixes := range []Prefixes{{[]byte("ab")}, nil} {
		sent := &Poll{Version: 41, Prefix: []byte("a"), Prefixes: prefixes, Sender: 3, SetID: 9, KnownClosed: 7, Parts: []Part{{}}}
		request := join(EncodeRequest(sent))
		got, err := DecodeRequest(request)
		if err != nil {
			t.Fatal(err)
		}

		sent.SetUnknown = prefixes == nil
		response := join(EncodeResponse(sent, nil))
		if err := DecodeResponse(got, response); err != nil || fmt.Sprint(got) != fmt.Sprint(sent) {
			t.Errorf("%+v comes back as %+v, %v", sent, got, err)
		}
		messages = append(messages, fmt.Sprintf("%x %x", request, response))
	}

	const want = "[700c2900010000016103090701026162 00000000 700c2900010000016103090700 00010000]"
	if got := fmt.Sprint(messages); got != want {
		t.Errorf("got the messages %s, want %s", got, want)
	}
}

func TestPrefixSetMatchesSameKeysAsIndividualPrefixes(t *testing.T) {
	var set Prefixes
	for _, prefix := range []string{"ka", "ka", "kab", "kc/", "kd\xff"} {
		set = set.Append([]byte(prefix))
	}

	for key, want := range map[string]bool{"k": false, "ka": true, "kaz": true, "kb": false, "kc": false, "kc/1": true, "kd\xff\xff": true, "l": false} {
		if set.Match([]byte(key)) != want {
			t.Errorf("%q matches: %v", key, !want)
		}
	}
	if common := string(set.Common()); common != "k" {
		t.Errorf("the common prefix is %q", common)
	}
}
