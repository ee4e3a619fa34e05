package record

import (
	"bufio"
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"
	"unicode"
	"unicode/utf8"
)

// ordinaryLines are lines as nodes, our clients and Python's json.dumps write them, with the parsers that scan them.
var ordinaryLines = map[string]string{
	`{"key":"k","value":"{\"a\":\"b\\\\\"}\n","etag":"7","type":"a\/b","ttl":27,"modified":"2026-12-17T14:00:00Z"}` + "\n": "record operation",
	`{"key": "\u00fc", "value": "\ud83d\ude00\u0000\b\f\r\tü", "ttl": 10}` + "\r\n":                                        "record operation",
	`{"key64":"/w==","value64":"AAE="}`: "record operation",
	`{"prefix":"users/"}`:               "record operation",
	`{"op":"add","if-match":"\"7\"","if-none-match":"*","key":"k","by":-1,"min":0,"max":10}`: "operation",
	`{"status":200,"etag":"7"}`:                                                                  "answer",
	`{"status":200,"found":false,"key":"k"}`:                                                     "answer",
	`{"status":200,"key":"k","value":"v","modified":"2026-12-17T14:00:00Z"}`:                     "answer",
	`{"event":"put","partition":7,"key":"k","value":"v","modified":"2026-12-17T14:00:00+01:00"}`: "event",
	`{"event":"delete","key":"k"}`:                                                               "event",
}

// compareParsers checks each fast path that takes the line against encoding/json, and returns their names.
func compareParsers(t *testing.T, text string) string {
	return strings.Join(slices.Concat(
		compare(t, "record", text, scanRecord, decodeRecord),
		compare(t, "operation", text, scanOperation, decodeOperation),
		compare(t, "answer", text, scanAnswer, decodeAnswer),
		compare(t, "event", text, scanEvent, decodeEvent),
	), " ")
}

func compare[T any](t *testing.T, name, text string, scan func([]byte) (T, bool), decode func([]byte) (T, error)) []string {
	input := []byte(text)
	got, ok := scan(input)
	if string(input) != text {
		t.Fatalf("%s %q: the line was changed to %q", name, text, input)
	}
	if !ok {
		return nil
	}
	if name != "operation" { // the others must not alias their input
		clear(input)
	}

	want, err := decode([]byte(text))
	if err != nil || !reflect.DeepEqual(got, want) {
		t.Fatalf("%s %q: got %+v, want %+v, %v", name, text, got, want, err)
	}
	return []string{name}
}

func TestScannerParsesOrdinaryLinesWithoutFallback(t *testing.T) {
	for text, want := range ordinaryLines {
		if got := compareParsers(t, text); got != want {
			t.Errorf("%s: scanned as %q, want %q", text, got, want)
		}
	}
}

func TestScannerAgreesWithJSONParserOnMutatedLines(t *testing.T) {
	edits := strings.Split("\"\\{}[,: \t\n\v\x00\x1f\x7f\xa2\xdc019-+.eudK/", "")
	for text := range ordinaryLines {
		for i := range len(text) {
			compareParsers(t, text[:i])
			compareParsers(t, text[:i]+text[i+1:])
			for _, edit := range edits {
				compareParsers(t, text[:i]+edit+text[i+1:])
				compareParsers(t, text[:i+1]+edit+text[i+1:])
			}
		}
	}
}

func FuzzScannerAgreesWithJSON(f *testing.F) {
	for text := range ordinaryLines {
		f.Add(text)
	}
	for _, text := range []string{
		`{"key":"k","value":"v"}`, `{"op":"get","key":"k"}`, `{"key":"ü","value":"","etag":"7","type":"a/b","modified":"x"}`,
		`{"key":"k","value":"\u0041"}`, `{"key":"k","key":"l","value":"v","etag":"8","etag":"-1"}`, `{"key":"","value":"v"}`, `{"Key":"k"}`,
		"{\"key\":\"k\",\"value\":\"\x01\"}", "{\"key\":\"\xff\"}", `{"key":"k",}`, `{"key":"k"}}`, `{"key":"k","ttl":7}`, `{}`, `{"event":"put","key":"k"}`,
		`{"key":"k","value64":"/w=="}`, `{"key":"k","value64":""}`, `{"key":"k","value64":"/w"}`, `{"key":"k","value":"","value64":"/w=="}`,
		`{"key":"k","value64":"/w==","value":"v"}`, `{"key":"k","value64":"/w==","value64":"AA=="}`,
		`{"op":"add","key":"k","by":-1,"min":0,"max":9223372036854775807}`, `{"key":"k","by":9223372036854775808}`, `{"key":"k","by":+1}`,
		`{"key":"k","by":01}`, `{"key":"k","by":1.0}`, `{"key":"k","by":"1"}`, `{"key":"k","by":1`, `{"key":"k","by":null}`,
		`{"key":"k","if-match":"7","if-none-match":"*"}`, "\v" + `{"key":"k"}`,
		`{"key":"k","prefix":"p"}`, `{"key":"k","etag":"7","ttl":3156000000}`, `{"key":"k","modified":""}`, `{"event":"","key":"k"}`,
		`{"status":0}`, `{"status":200,"etag":"\u0037"}`, `{"status":200,"etag":"18446744073709551616"}`, `{"status":200,"found":}`,
	} {
		f.Add(text)
	}
	f.Fuzz(func(t *testing.T, text string) { compareParsers(t, text) })
}

func FuzzWrittenStringsAgreeWithJSON(f *testing.F) {
	for offset := range 2 * wordBytes {
		for _, special := range []string{`"`, `\`, "\n", "\x00\x1f", "\u009f", "\u00a2\u071c", "\xff"} {
			f.Add(strings.Repeat(strings.Repeat("x", offset)+special, 9), uint8(5*offset))
		}
	}
	isControl := func(r rune) bool { return unicode.IsControl(r) && !strings.ContainsRune("\t\r\n\x7f", r) }

	f.Fuzz(func(t *testing.T, text string, bufferBytes uint8) {
		wantText := utf8.ValidString(text) && !strings.ContainsFunc(text, isControl)
		if isText([]byte(text)) != wantText {
			t.Errorf("isText(%q) is not %v", text, wantText)
		}

		text = strings.ToValidUTF8(text, "")
		var out bytes.Buffer
		w := bufio.NewWriterSize(&out, int(bufferBytes))
		WriteString(w, text)
		w.Flush()

		var got string
		if err := json.Unmarshal(out.Bytes(), &got); err != nil || got != text {
			t.Errorf("%q was written as %s: %v", text, &out, err)
		}
	})
}

func BenchmarkRecord(b *testing.B) {
	document := []byte("{")
	for i := 0; len(document) < 1000; i++ {
		document = fmt.Appendf(document, `"field%d":"%s","n%[1]d":%[3]d,`, i, strings.Repeat("x", i*7%19), i*977)
	}
	document[len(document)-1] = '}'

	for name, value := range map[string][]byte{"plain": bytes.Repeat([]byte("x"), len(document)), "document": document} {
		r := Record{Key: "users/12345", Value: value, Version: 1797526490977938, Type: "application/json", Modified: time.Now()}
		var text bytes.Buffer
		w := bufio.NewWriter(&text)
		r.Write(w)
		w.Flush()

		b.Run("parse "+name, func(b *testing.B) {
			for b.Loop() {
				Parse(text.Bytes())
			}
		})
		b.Run("write "+name, func(b *testing.B) {
			w.Reset(io.Discard)
			for b.Loop() {
				r.Write(w)
			}
		})
	}
}
