package httpapi

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"pipelinedht/partition/kv"
)

// A group of gets can wait for a slow reader, and any number of ordinary groups may do so at once.
func TestOrdinaryGroupDoesNotKeepMemoryOfLargeGroup(t *testing.T) {
	var text strings.Builder
	for i := range maxLargeGroupLines + 10 {
		fmt.Fprintf(&text, `{"key":"k%d"}`+"\n", i)
	}
	service := kv.New(kv.Config{})
	r := httptest.NewRequest(http.MethodPost, "/db", strings.NewReader(text.String()))
	body := &batchBody{body: r.Body, control: http.NewResponseController(httptest.NewRecorder()), draining: t.Context()}
	parser := lineParser{service: service, defaultOp: "get"}
	reader := newBatchReader(service, service.NewBatch(kv.Caller{}, kv.BatchOptions{}), body, r, parser.parse)
	reader.size.largeGroups = newLargeGroups(service.Limits())
	defer reader.close()

	for _, want := range []struct{ lines, maxCapacity int }{{maxLargeGroupLines, 2 * maxLargeGroupLines}, {10, maxGroupLines}} {
		if group, err := reader.next(false); err != nil || len(group) != want.lines || cap(group) > want.maxCapacity {
			t.Errorf("got %v and %d lines with room for %d, want %+v", err, len(group), cap(group), want)
		}
	}
}
