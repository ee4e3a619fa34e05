package importfile

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"pipelinedht/httpapi/record"
)

func TestTransactionParserReportsLineNumbersInEveryJSONLayout(t *testing.T) {
	const both = "1: a=1 0s\n2: 7={\"n\":2} 30s"
	records := strings.NewReplacer("A", `{"key":"a","value":"1"}`, "B", `{"key":7,"value":{"n":2},"ttl":"30s"}`)
	for layout, want := range map[string]string{
		"A\nB\n":                           both,
		"\uFEFF[A,\r\nB]":                  both,
		"{\n\"key\":\"c\"\n}\nA":           "1: c= 0s\n4: a=1 0s",
		`[{"event":"synced"}]`:             "1: = 0s",
		"[A,\nB":                           "line 2: …truncated",
		"[A,\n7]":                          "line 2: the line is not a record…",
		"title\nA":                         "line 1: the line is not a record…",
		"A\n" + `{"key":"b","owner":"me"}`: `line 2: unknown field "owner"… min and max`,
	} {
		var got []string
		err := EachRecord([]byte(records.Replace(layout)), t.Errorf, func(line int, _ []byte, op record.Operation) error {
			got = append(got, fmt.Sprintf("%d: %s=%s %v", line, op.Key, op.Value, op.TTL))
			return nil
		})
		if err != nil {
			got = []string{err.Error()}
		}
		expect(t, layout, strings.Join(got, "\n"), want)
	}
}

func TestTransactionParserWarnsWhenItRoundsTTLUp(t *testing.T) {
	var got string
	warnf := func(format string, args ...any) { got += fmt.Sprintf(format, args...) }
	if err := EachRecord([]byte(`{"key":"k","value":"v","ttl":0.5}`), warnf, func(int, []byte, record.Operation) error { return nil }); err != nil {
		t.Fatal(err)
	}
	expect(t, "half a second", got, "line 1: the ttl is rounded up to 1s…")
}

func TestParsingLongArrayDoesNotOverwriteEarlierRecords(t *testing.T) {
	var items, want []string
	for i := range 128 {
		want = append(want, strings.Repeat(fmt.Sprint(i), 2000))
		items = append(items, fmt.Sprintf(`{"key":"%d","value":%q}`, i, want[i]))
	}
	var got []record.Operation
	err := EachRecord([]byte("["+strings.Join(items, ",")+"]"), t.Errorf, func(_ int, _ []byte, op record.Operation) error {
		got = append(got, op)
		return nil
	})
	hasValue := func(op record.Operation, value string) bool { return string(op.Value) == value }
	if err != nil || !slices.EqualFunc(got, want, hasValue) {
		t.Errorf("got %d records and %v, want %d with the values of the array", len(got), err, len(want))
	}
}
