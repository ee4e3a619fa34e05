package importfile

import (
	"fmt"
	"strings"
	"testing"

	"pipelinedht/httpapi/record"
)

func TestEachRecord(t *testing.T) {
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
		err := EachRecord([]byte(records.Replace(layout)), func(line int, _ []byte, op record.Operation) error {
			got = append(got, fmt.Sprintf("%d: %s=%s %v", line, op.Key, op.Value, op.TTL))
			return nil
		})
		if err != nil {
			got = []string{err.Error()}
		}
		expect(t, layout, strings.Join(got, "\n"), want)
	}
}
