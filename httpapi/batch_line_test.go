package httpapi_test

import (
	"strings"
	"testing"

	"pipelinedht/partition/kv"
)

func TestBatchRejectsHeadersOfSingleKeyRequests(t *testing.T) {
	f := start(t, kv.Limits{})
	for _, header := range []string{"DHT-TTL: 5", "If-None-Match: *", `If-Match: "5"`, "If-Unmodified-Since: Thu, 01 Jan 1970 00:00:00 GMT"} {
		f.do(t, "POST", "/db", writeM, asBatch, header).expectLine(t, 400, "on each line")
		f.expectValue(t, "m", "")
	}
}

func TestLineIsRejectedIfPartOfItWouldBeIgnored(t *testing.T) {
	f := start(t, kv.Limits{})
	f.table.set("k", "old", 5)
	for line, want := range map[string]string{
		`{"key":"k","value":"new","if-match":""}`:      "the condition is empty",
		`{"key":"k","value":"new","if-none-match":""}`: "the condition is empty",
		`{"op":"delete","key":"k","If-Match":""}`:      "the condition is empty",
		`{"op":"delete","key":"k","value":"mine"}`:     "compares versions",
		`{"op":"delete","key":"k","ttl":60}`:           "sets no TTL",
		`{"op":"get","key":"k","ttl":60}`:              "sets no TTL",
	} {
		if got := f.batchResults(t, "", line+"\n")[0]; got.Status != 400 || !strings.Contains(got.Detail, want) {
			t.Errorf("%s: got %+v, want 400 with %q", line, got, want)
		}
		f.do(t, "POST", "/db?atomic", line, asBatch).expectLine(t, 400, want)
		f.expectValue(t, "k", "old")
	}
}

// Serializers write null or a zero value for each field that is not set, and a listing's records have all their members.
func TestBatchAcceptsUnsetMembersAndListedRecords(t *testing.T) {
	f := start(t, kv.Limits{})
	for _, c := range []struct{ query, line string }{
		{"", `{"op":"put","key":"k","value":"v","ttl":null,"key64":null,"value64":null}`},
		{"", `{"op":"put","key":"k","value":"v","if-match":"5","if-none-match":null}`},
		{"", `{"op":"put","key":"new","value":"v","if-match":"","if-none-match":"*"}`},
		{"", `{"op":"get","key":"k","value":"","ttl":0,"if-match":""}`},
		{"", `{"op":"delete","key":"k","value":null}`},
		{"", `{"op":"delete","key":"k","value":"","ttl":0}`},
		{"", `{"op":"delete","key":"k","value":"old","if-match":"5"}`},
		{"", `{"op":"delete","key":"k","value":"old","etag":"5","ttl":60}`},
		{"?op=delete", `{"key":"k","value":"old","ttl":60}`},
	} {
		f.table.set("k", "old", 5)
		if got := f.batchResults(t, c.query, c.line+"\n")[0]; got.Status != 200 {
			t.Errorf("%s%s: got %+v, want 200", c.query, c.line, got)
		}
	}
}
