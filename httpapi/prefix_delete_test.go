package httpapi_test

import (
	"context"
	"encoding/json"
	"slices"
	"strings"
	"testing"

	"pipelinedht/partition"
	"pipelinedht/partition/kv"
)

// DeletePrefix deletes one key in each call but the first.
func (f *fakeTable) DeletePrefix(_ context.Context, d *partition.PrefixDelete) (deleted int, err error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if d.Issued++; d.Issued == 1 {
		return 0, nil
	}
	for key := range f.records {
		if strings.HasPrefix(key, string(d.Prefix)) {
			delete(f.records, key)
			return 1, nil
		}
	}
	d.Done = true
	return 0, nil
}

func TestDeletePrefixRejectsRequestsThatCouldDeleteOtherKeysThanMeant(t *testing.T) {
	f := start(t, kv.Limits{})
	f.table.set("a/1", "v", 1)
	var first struct{ Cursor string }
	if err := json.Unmarshal([]byte(f.do(t, "DELETE", "/db?prefix=a/&cursor=", "").body), &first); err != nil {
		t.Fatal(err)
	}

	cursor := "cursor=" + first.Cursor
	for query, says := range map[string]string{
		"":                                    "the prefix is missing or empty",
		cursor:                                "the prefix is missing or empty",
		"prefix=&" + cursor:                   "the prefix is missing or empty",
		"all=false&cursor=":                   "without a value",
		"all&prefix=a/&cursor=":               "without prefix",
		"prefix=a/":                           "takes several requests",
		"prefix=a/&prefix=b/&" + cursor:       "given 2 times",
		"prefix=a/&before=a/0&" + cursor:      "unknown parameter",
		"prefix=a&" + cursor:                  "is not from a delete of this prefix",
		"all&" + cursor:                       "is not from a delete of this prefix",
		"prefix=a/&" + cursor[:len(cursor)-2]: "is not from a delete of this prefix",
		"prefix=a/&&" + cursor:                "stray '&'",
		cursor + "&prefix=a/&":                "stray '&'",
		"prefix=a/;&" + cursor:                "cannot be parsed",
		"prefix=a/&cursor=null":               "is not from a delete of this prefix",
	} {
		f.do(t, "DELETE", "/db?"+query, "").expectLine(t, 400, says)
	}
	f.do(t, "DELETE", "/db?prefix=a/&"+cursor, "a/1").expectLine(t, 400, "takes no body")
	f.do(t, "DELETE", "/db?prefix=a/&"+cursor, "", `If-Match: "1"`).expectLine(t, 400, "takes no condition")
	f.do(t, "GET", "/db?count", "").expect(t, 200, "1\n")

	f.do(t, "DELETE", "/db?prefix=a/&"+cursor, "")
	f.do(t, "DELETE", "/db?prefix=a/&"+cursor, "").expect(t, 200, `{"deleted":0}`+"\n")
}

func TestDeletePrefixIsLoggedAsWriteButNotTimed(t *testing.T) {
	withObserved(t, kv.LogWrites, func(t *testing.T, o *observed) {
		if got, want := o.linesOf(t, "DELETE /db?prefix=a/&cursor=", ""), "delete_prefix key=a/ result=ok"; got != want {
			t.Errorf("logged %q, want %q", got, want)
		}
		if load := o.service.Operations()["write"]; load.Requests != 1 || slices.Max(load.Buckets) != 0 {
			t.Errorf("got %+v, want one request, whose length says nothing about the latency of writes", load)
		}
	})
}
