package client_test

import (
	"bytes"
	"fmt"
	"io"
	"net/http"
	"slices"
	"testing"

	"pipelinedht/httpapi/client"
	"pipelinedht/httpapi/record"
)

func TestReadModifyWriteChecksVersionOfEveryKeyItRead(t *testing.T) {
	var got []string
	c := fakeRingClient(t, 6, func(w http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body)
		for line := range bytes.Lines(body) {
			o, err := record.ParseOperation(line)
			if err != nil {
				t.Error(err)
			}
			if r.URL.Query().Has("atomic") {
				got = append(got, fmt.Sprintf("%s %s if %s", o.Op, o.Key, o.IfMatch))
			}
			io.WriteString(w, `{"status":200,"value":"v","etag":"7"}`+"\n")
		}
	})
	err := c.Update(t.Context(), []string{"a", "b"}, func(map[string]client.Value) ([]record.Operation, error) {
		return []record.Operation{{Op: "delete", Record: record.Record{Key: "a"}}}, nil
	})
	want := []string{`delete a if "7"`, `check b if "7"`}
	if err != nil || !slices.Equal(got, want) {
		t.Errorf("got the transaction %q, %v, want %q", got, err, want)
	}
}
