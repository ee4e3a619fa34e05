package record_test

import (
	"bufio"
	"bytes"
	"encoding/json"
	"reflect"
	"strings"
	"testing"
	"time"

	"pipelinedht/httpapi/record"
)

func line(t *testing.T, r record.Record) string {
	t.Helper()
	var text bytes.Buffer
	w := bufio.NewWriterSize(&text, 16) // smaller than a single write
	r.Write(w)
	if err := w.Flush(); err != nil {
		t.Fatal(err)
	}
	return text.String()
}

func FuzzRecordRoundTrip(f *testing.F) {
	for _, text := range []string{"", "plain", "\"\\\n\r\t\x00\x7f</&", "ü\u2028\U0001F600", "\xff\x00", strings.Repeat("ü", 1000), strings.Repeat("\xfe", 1999)} {
		f.Add(text, []byte(text), uint64(7), int64(1_700_000_000))
	}
	f.Fuzz(func(t *testing.T, key string, value []byte, version uint64, seconds int64) {
		want := record.Record{Key: key, Value: value, Version: version, Type: "text/plain", TTL: time.Duration(version>>32) * time.Second}
		if seconds > 0 && seconds < 1<<37 {
			want.Modified = time.Unix(seconds, 0).UTC()
		}
		for _, want := range []record.Record{want, {Key: key}, {Key: key, IsPrefix: true}} {
			text := line(t, want)
			got, err := record.Parse([]byte(text))
			if err != nil || !reflect.DeepEqual(got, want) || !json.Valid([]byte(text)) || strings.ContainsAny(text, "\r\n") {
				t.Errorf("%q parses as %+v, %v; want %+v", text, got, err, want)
			}
		}
	})
}

func TestParseIgnoresUnknownMembers(t *testing.T) {
	got, err := record.Parse([]byte(` {"event":"put", "type":"text/plain", "ttl":27, "value":"v", "key":"k"}` + "\r\n"))
	if err != nil || got.Key != "k" || string(got.Value) != "v" {
		t.Errorf("got %+v, %v", got, err)
	}
}
