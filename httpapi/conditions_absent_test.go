package httpapi_test

import (
	"fmt"
	"testing"
	"time"

	"pipelinedht/partition/kv"
)

const absent = `"absent"`

func TestOnlyOneCompareAndSwapOfMissingKeyWins(t *testing.T) {
	f := start(t, kv.Limits{})
	read := f.do(t, "GET", "/db/k", "")
	read.expect(t, 200, "")
	read.expectHeader(t, "ETag", absent)

	condition := "If-Match: " + read.header.Get("ETag")
	f.do(t, "PUT", "/db/k", "first", condition).expect(t, 200, "")
	f.do(t, "PUT", "/db/k", "second", condition).expectLine(t, 412)
	f.expectValue(t, "k", "first")
}

func TestEveryResponseAboutMissingKeyHasETagAbsent(t *testing.T) {
	f := start(t, kv.Limits{})
	for _, c := range []struct {
		method, target, header string
		status                 int
	}{
		{"DELETE", "/db/old", "Accept: */*", 200},
		{"DELETE", "/db/k", "Prefer: handling=strict", 404},
		{"HEAD", "/db/k", "Accept: */*", 200},
		{"GET", "/db/k", "Prefer: handling=strict", 404},
		{"GET", "/db/k", `If-Match: "5"`, 412},
		{"GET", "/db/k", "If-None-Match: " + absent, 304},
		{"PUT", "/db/k", "If-Match: *", 412},
		{"PATCH", "/db/k?ttl=60", "Accept: */*", 404},
		{"POST", "/db/k?add=5&max=1", "Accept: */*", 412},
	} {
		f.table.set("old", "v", 5)
		if got := f.do(t, c.method, c.target, "", c.header); got.status != c.status || got.header.Get("ETag") != absent {
			t.Errorf("%+v: got %d with the ETag %s, want %s", c, got.status, got.header.Get("ETag"), absent)
		}
	}
}

func TestConditionAbsentHoldsOnlyForMissingKey(t *testing.T) {
	f := start(t, kv.Limits{})
	for _, c := range []struct {
		tags                     string
		ifMissing, ifHasVersion5 bool
	}{
		{absent, true, false},
		{`W/"absent"`, true, false},
		{`W/"absent-gzip"`, true, false},
		{`"absent;gzip", "other"`, true, false},
		{`"5", "absent"`, true, true},
		{`"absent", "6"`, true, false},
		{`"0"`, false, false}, // a fence without a token must not pass on a free lock
		{`"absentee"`, false, false},
		{`"absent1"`, false, false},
		{`"18446744073709551614"`, false, false}, // partition.OrAbsent
	} {
		line := fmt.Sprintf(`{"key":"k","value":"new","if-match":%q}`, c.tags)
		for way, send := range map[string]func() int{
			"get":         func() int { return f.do(t, "GET", "/db/k", "", "If-Match: "+c.tags).status },
			"put":         func() int { return f.do(t, "PUT", "/db/k", "new", "If-Match: "+c.tags).status },
			"add":         func() int { return f.do(t, "POST", "/db/k?add=1", "", "If-Match: "+c.tags).status },
			"delete":      func() int { return f.do(t, "DELETE", "/db/k", "", "If-Match: "+c.tags).status },
			"batch":       func() int { return f.batchResults(t, "", line+"\n")[0].Status },
			"transaction": func() int { return f.do(t, "POST", "/db?atomic", line, asBatch).status },
		} {
			f.table.reset()
			ifMissing := send()
			f.table.set("k", "1", 5)
			ifHasVersion5 := send()

			status := map[bool]int{true: 200, false: 412}
			if ifMissing != status[c.ifMissing] || ifHasVersion5 != status[c.ifHasVersion5] {
				t.Errorf("%s with If-Match: %s: got %d for a missing key and %d for version 5, want %d and %d",
					way, c.tags, ifMissing, ifHasVersion5, status[c.ifMissing], status[c.ifHasVersion5])
			}
		}
	}
}

func TestIfNoneMatchAbsentRequiresValue(t *testing.T) {
	simulated(t, kv.Limits{}, func(t *testing.T, f *fixture) {
		const condition = "If-None-Match: " + absent
		f.do(t, "PUT", "/db/k", "new", condition).expectLine(t, 412)

		poll := f.startPoll(t, "GET", "/db/k", condition, "Prefer: wait=600")
		time.Sleep(time.Minute)
		f.do(t, "PUT", "/db/k", "first").expect(t, 200, "")
		poll.receive("GET").expect(t, 200, "first")

		f.do(t, "PUT", "/db/k", "new", condition).expect(t, 200, "")
	})
}

func TestLineThatCouldLoseAMemberIsRejected(t *testing.T) {
	f := start(t, kv.Limits{})
	f.table.set("k", "old", 5)
	for line, want := range map[string]string{
		`{"key":"k","value":"new","if-match":null}`:                      "the condition is empty",
		`{"key":"k","value":"new","if-\u006datch":null}`:                 "the condition is empty",
		`{"op":"delete","key":"k","if-match":null,"if-none-match":null}`: "the condition is empty",
		`{"key":"k","value":"new","if-match":"7","if-match":null}`:       `"if-match" twice`,
		`{"key":"k","value":"new","if-match":"7","if-match":"5"}`:        `"if-match" twice`,
		`{"op":"get","key":"k","OP":"delete"}`:                           `"OP" twice`,
		`{"key":"k","key64":"eA==","value":"new"}`:                       `both "key" and "key64"`,
		`{"key":"k","value":"new","value64":"eA=="}`:                     `both "value" and "value64"`,
		`{"op":"delete","prefix":"users/","key":"k"}`:                    `both a "key" and a "prefix"`,
	} {
		f.do(t, "POST", "/db?atomic", line, asBatch).expectLine(t, 400, want)
		if got := f.batchResults(t, "", line+"\n")[0]; got.Status != 400 {
			t.Errorf("%s: got %+v, want 400", line, got)
		}
		f.expectValue(t, "k", "old")
	}
}
