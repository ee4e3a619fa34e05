package record_test

import (
	"bufio"
	"bytes"
	"reflect"
	"strings"
	"testing"
	"time"

	"pipelinedht/httpapi/record"
)

func TestOperationAddRoundTrip(t *testing.T) {
	lowest, by := int64(-1<<63), int64(0)
	want := record.Operation{Op: "add", Key: "k", TTL: time.Minute, By: &by, Min: &lowest}
	var text bytes.Buffer
	w := bufio.NewWriter(&text)
	want.Write(w)
	w.Flush()
	if got, err := record.ParseOperation(text.Bytes()); err != nil || !reflect.DeepEqual(got, want) {
		t.Errorf("%s: got %+v, %v", &text, got, err)
	}
}

// Rounding must not give an expired value another second.
func TestOperationWithExpiredTTLIsRejected(t *testing.T) {
	var text bytes.Buffer
	w := bufio.NewWriter(&text)
	o := record.Operation{Key: "k", Value: []byte("v"), TTL: -5 * time.Second}
	o.Write(w)
	w.Flush()
	if _, err := record.ParseOperation(text.Bytes()); err == nil || !strings.Contains(err.Error(), "invalid ttl") {
		t.Errorf("%s: got %v", &text, err)
	}
}

func TestKeepTTLOptionSurvivesEncodingAndParsing(t *testing.T) {
	var text bytes.Buffer
	w := bufio.NewWriter(&text)
	o := record.Operation{Key: "k", Value: []byte("v"), TTL: time.Minute, KeepTTL: true}
	o.Write(w)
	w.Flush()
	if got, err := record.ParseOperation(text.Bytes()); err != nil || !got.KeepTTL || got.TTL != 0 {
		t.Errorf("%s: got %+v, %v", &text, got, err)
	}
	if _, err := record.ParseOperation([]byte(`{"key":"k","ttl":"kept"}`)); err == nil || !strings.Contains(err.Error(), `"ttl" must be an integer`) {
		t.Errorf("another word: got %v", err)
	}
}

func TestETagFieldIsDetectedWhateverItsValue(t *testing.T) {
	for text, want := range map[string]bool{
		`{"key":"k","etag":"7"}`:        true,
		`{"key":"k","etag":"\"7\""}`:    true,
		`{"key":"k","ETag":"W/\"7\""}`:  true,
		`{"key":"k","etag":""}`:         true,
		`{"key":"k","etag":0}`:          true,
		`{"key":"k","etag":null}`:       true,
		`{"key":"etag","value":"etag"}`: false,
		`{"key":"k","id":{"etag":"7"}}`: false,
	} {
		if got := record.HasETag([]byte(text)); got != want {
			t.Errorf("%s: got %v, want %v", text, got, want)
		}
	}
}

func TestHasEmptyCondition(t *testing.T) {
	for text, want := range map[string]bool{
		`{"key":"k","if-match":""}`:                    true,
		"\uFEFF" + `{"key":"k","If-None-Match": null}`: true,
		`{"key":"k","if-match":"7"}`:                   false,
		`{"key":"if-match","value":""}`:                false,
	} {
		if got := record.HasEmptyCondition([]byte(text)); got != want {
			t.Errorf("%s: got %v, want %v", text, got, want)
		}
	}
}

func TestErrorCodeFieldIsAcceptedOnlyInBatchResults(t *testing.T) {
	if _, err := record.ParseOperation([]byte(`{"status":503,"code":"unavailable","key":"k"}`)); err != nil {
		t.Errorf("a result that is sent again: got %v", err)
	}
	if _, err := record.ParseOperation([]byte(`{"key":"k","value":"v","code":"DE"}`)); err == nil {
		t.Error("the code of a record was dropped")
	}
}

func TestVersionFieldIsAcceptedOnlyBesideETag(t *testing.T) {
	if _, err := record.ParseOperation([]byte(`{"key":"k","value":"v","version":7,"etag":"7"}`)); err != nil {
		t.Errorf("the JSON of a JavaScript record is rejected: %v", err)
	}
	if _, err := record.ParseOperation([]byte(`{"key":"k","value":"v","version":7}`)); err == nil {
		t.Error(`a line with only "version" is accepted, and would be written without its condition`)
	}
}

func TestExportedTTLIsClampedToMaximum(t *testing.T) {
	got, err := record.ParseOperation([]byte(`{"key":"k","value":"v","etag":"7","ttl":3156000000}`))
	if err != nil || got.TTL != 36500*24*time.Hour {
		t.Errorf("got %v, %v", got.TTL, err)
	}
}
