package record_test

import (
	"bufio"
	"bytes"
	"encoding/json"
	"errors"
	"reflect"
	"strings"
	"testing"
	"time"

	"pipelinedht/httpapi/record"
)

func line(t *testing.T, r record.Record) string {
	t.Helper()
	var text bytes.Buffer
	w := bufio.NewWriterSize(&text, 16) // smaller than what is written at a time
	r.Write(w)
	if err := w.Flush(); err != nil {
		t.Fatal(err)
	}
	return text.String()
}

func FuzzRecordsAreReadBack(f *testing.F) {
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
				t.Errorf("%q is read back as %+v, %v; want %+v", text, got, err, want)
			}
		}
	})
}

func TestLinesOfOtherReleasesAreRead(t *testing.T) {
	got, err := record.Parse([]byte(` {"event":"put", "type":"text/plain", "ttl":27, "value":"v", "key":"k"}` + "\r\n"))
	if err != nil || got.Key != "k" || string(got.Value) != "v" {
		t.Errorf("got %+v, %v", got, err)
	}
}

func TestLinesThatAreNoRecordsAreRefused(t *testing.T) {
	for text, word := range map[string]string{
		"": "not a record", `{"key":7}`: `"key" must be a string`, `{"value":"v"}`: `no "key"`,
		`{"key":"k","etag":"x"}`: "etag", "{\"key\":\"\xff\"}": "iconv -f CP1252", `{"key64":"%"}`: "not base64",
		`{'key':'k'}`: `not JSON from "'key'`, `{"key":"k",}`: "not JSON from", `{"key":"k"},`: `"," follows it`, `{"key":"k"}{"key":"l"}`: "--data-binary",
		`{"key":"k","ttl":-1}`: "ttl -1",
	} {
		if r, err := record.Parse([]byte(text)); err == nil || !strings.Contains(err.Error(), word) {
			t.Errorf("%q: got %+v, %v, want an error with %q", text, r, err, word)
		}
	}
}

func TestAnAddComesBackAsItWasWritten(t *testing.T) {
	least, by := int64(-1<<63), int64(0)
	want := record.Operation{Op: "add", Record: record.Record{Key: "k", TTL: time.Minute}, By: &by, Min: &least}
	var text bytes.Buffer
	w := bufio.NewWriter(&text)
	want.Write(w)
	w.Flush()
	if got, err := record.ParseOperation(text.Bytes()); err != nil || !reflect.DeepEqual(got, want) {
		t.Errorf("%s: got %+v, %v", &text, got, err)
	}
}

// A value whose time is over must not live for another second.
func TestATimeToLiveThatIsOverIsRefused(t *testing.T) {
	var text bytes.Buffer
	w := bufio.NewWriter(&text)
	o := record.Operation{Record: record.Record{Key: "k", Value: []byte("v"), TTL: -5 * time.Second}}
	o.Write(w)
	w.Flush()
	if _, err := record.ParseOperation(text.Bytes()); err == nil || !strings.Contains(err.Error(), "invalid ttl") {
		t.Errorf("%s: got %v", &text, err)
	}
}

// Such a text has no record on any line, or it is unclear how much of it would be carried out.
func TestATextThatIsNotWrittenInLinesNamesTheCommandThatMendsIt(t *testing.T) {
	for text, command := range map[string]string{
		"[": "jq -c '.[]' FILE", `[{"key":"k","value":"v"}]`: "jq -c '.[]' FILE", `{`: "jq -c . FILE", `{"key":"k",`: "jq -c . FILE", "[1, 2]": "an array",
		"\xff\xfe{\x00\"\x00": "iconv -f UTF-16", "\x00{\x00\"": "iconv -f UTF-16", "{\"key\":\"k\"}\r{\"key\":\"l\"}": `tr '\r' '\n'`,
	} {
		for _, mark := range []string{"", "\uFEFF"} {
			_, err := record.ParseOperation([]byte(mark + text))
			if !errors.Is(err, record.ErrNotLines) || !strings.Contains(err.Error(), command) {
				t.Errorf("%q: got %v, want ErrNotLines with %q", mark+text, err, command)
			}
		}
	}
}

func TestErrorsQuoteTheirInputBriefly(t *testing.T) {
	long := strings.Repeat("1", 100_000)
	for _, member := range []string{`"ttl":` + long, `"etag":"` + long + `"`, `"modified":"` + long + `"`, `"type":1}` + long} {
		if _, err := record.Parse([]byte(`{"key":"k",` + member + "}")); err == nil || len(err.Error()) > 300 {
			t.Errorf("%.20s: got %.400v", member, err)
		}
	}
}

func TestLinesAreReadAsWindowsSavesThem(t *testing.T) {
	got, err := record.ParseOperation([]byte("\uFEFF{\"key\":\"k\",\"value\":\"v\"} \r\n"))
	if err != nil || got.Key != "k" || string(got.Value) != "v" {
		t.Errorf("got %+v, %v", got, err)
	}
}

// encoding/json reads each half of a pair as U+FFFD. Two keys would become one.
func TestTextThatCannotBeKeptIsRefused(t *testing.T) {
	for text, half := range map[string]string{
		`\udce4`: `\udce4`, `a\uD83D`: `\uD83D`, `\ud83d\ud83d\ude00`: `\ud83d`, `\\\udce4\n`: `\udce4`,
		`\ud83d\ude00`: "", `\\udce4`: "", `\u00fc\"`: "", `\ufffd`: "",
	} {
		for _, line := range []string{`{"key":"` + text + `","value":"v"}`, `{"key":"k","value":"` + text + `"}`} {
			_, err := record.ParseOperation([]byte(line))
			if (err == nil) != (half == "") || err != nil && !strings.Contains(err.Error(), "unpaired surrogate, "+half) {
				t.Errorf("%s: got %v, want the half %q", line, err, half)
			}
		}
	}
}

// A line in the plain form means the same as with a space in it, which has encoding/json read it.
func FuzzPlainOperations(f *testing.F) {
	for _, text := range []string{
		`{"key":"k","value":"v"}`, `{"op":"get","key":"k"}`, `{"key":"ü","value":"","etag":"7","type":"a/b","modified":"x"}`,
		`{"key":"k","value":"\u0041"}`, `{"key":"k","key":"l","value":"v","etag":"8","etag":"-1"}`, `{"key":"","value":"v"}`, `{"Key":"k"}`,
		"{\"key\":\"k\",\"value\":\"\x01\"}", "{\"key\":\"\xff\"}", `{"key":"k",}`, `{"key":"k"}}`, `{"key":"k","ttl":7}`, `{}`, `{"event":"put","key":"k"}`,
		`{"key":"k","value64":"/w=="}`, `{"key":"k","value64":""}`, `{"key":"k","value64":"/w"}`, `{"key":"k","value":"","value64":"/w=="}`,
		`{"key":"k","value64":"/w==","value":"v"}`, `{"key":"k","value64":"/w==","value64":"AA=="}`,
	} {
		f.Add(text)
	}
	f.Fuzz(func(t *testing.T, text string) {
		got, err := record.ParseOperation([]byte(text))
		want, wantErr := record.ParseOperation([]byte(strings.Replace(text, "{", "{ ", 1)))
		if !reflect.DeepEqual(got, want) || (err == nil) != (wantErr == nil) {
			t.Errorf("%q: got %+v, %v, want %+v, %v", text, got, err, want, wantErr)
		}
	})
}
