package client_test

import (
	"io"
	"net/http"
	"slices"
	"testing"
	"time"

	"pipelinedht/httpapi/client"
)

func TestOperationsSendEveryOption(t *testing.T) {
	var got recordedRequest
	c := fakeRingClient(t, 14, recordRequest(&got, func(_ http.Header, w io.Writer) { io.WriteString(w, `{"status":200}`+"\n") }))
	absent := client.Condition{IfAbsent: true}
	for want, op := range map[string]client.Op{
		`{"op":"get","key":"k"}`:                         client.OpGet("k"),
		`{"op":"check","if-match":"*","key":"k"}`:        client.OpCheck("k", client.Condition{IfPresent: true}),
		`{"op":"delete","if-match":"\"7\"","key":"k"}`:   client.OpDelete("k", client.Condition{IfVersion: new(client.Version(7))}),
		`{"op":"put","key":"k","ttl":"keep","value":""}`: client.OpPut("k", nil, client.PutOptions{KeepTTL: true}),

		`{"op":"put","if-none-match":"*","key":"k","value":"v","type":"a/b","ttl":2}`: client.OpPut("k", []byte("v"),
			client.PutOptions{Condition: absent, MediaType: "a/b", TTL: 1100 * time.Millisecond}),
		`{"op":"add","key":"k","by":-1,"min":0,"max":9,"ttl":60}`: client.OpAdd("k", -1,
			client.AddOptions{Min: new(int64(0)), Max: new(int64(9)), TTL: time.Minute}),

		`{"op":"check","if-none-match":"*","key":"k"}`:           {Op: "check", Key: "k", IfMatch: "absent"},
		`{"op":"check","if-match":"\"absent\",\"7\"","key":"k"}`: {Op: "check", Key: "k", IfMatch: `"absent","7"`},
	} {
		if _, err := c.Atomic(t.Context(), []client.Op{op}); err != nil || got.body != want+"\n" {
			t.Errorf("sent %s with the error %v, want %s", got.body, err, want)
		}
	}
}

func TestOperationsThatCannotBeHonouredAreNotSent(t *testing.T) {
	c := fakeNodeClient(t, func(_ http.ResponseWriter, r *http.Request) { t.Errorf("got the request %s", r.URL) })
	waits := client.OpDelete("k", client.Condition{IfPresent: true, Wait: time.Second})
	_, err := c.Atomic(t.Context(), []client.Op{waits})
	expectKind(t, "Atomic", err, client.ErrNotDone)
	for _, err := range c.Batch(t.Context(), slices.Values([]client.Op{waits})) {
		expectKind(t, "Batch", err, client.ErrNotDone)
	}

	versioned := client.OpPut("k", nil, client.PutOptions{})
	versioned.Version = 7
	for _, op := range []client.Op{waits, versioned, client.OpCheck("k", client.Condition{IfAbsent: true})} {
		_, err := c.BatchAll(t.Context(), []client.Op{fullRequest(), op})
		expectKind(t, "BatchAll", err, client.ErrNotDone)
	}
}
