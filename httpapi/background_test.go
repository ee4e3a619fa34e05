package httpapi_test

import (
	"context"
	"net/http/httptest"
	"strings"
	"testing"

	"pipelinedht/httpapi"
	"pipelinedht/partition"
)

// backgroundTable records whether the last batch was background work.
type backgroundTable struct {
	*fakeTable
	background bool
}

func (b *backgroundTable) Batch(ctx context.Context, requests []*partition.Request) {
	b.background = requests[0].Background
	b.fakeTable.Batch(ctx, requests)
}

func TestRestoresAndBatchesOfTheLowestPriorityAreBackgroundWork(t *testing.T) {
	for _, c := range []struct {
		op, priority string
		want         bool
	}{{"put", "", false}, {"put", "u=1, i", false}, {"put", "u=7", true}, {"restore", "", true}} {
		table := &backgroundTable{newFakeTable(), !c.want}
		r := httptest.NewRequest("POST", "http://localhost/db?op="+c.op, strings.NewReader(`{"key":"k","value":"v","etag":"7"}`))
		r.Header.Set("Content-Type", "application/x-ndjson")
		r.Header.Set("Priority", c.priority)
		httpapi.New(httpapi.Config{Name: "peer3", Table: table, Cluster: newFakeCluster()}).ServeHTTP(httptest.NewRecorder(), r)
		if table.background != c.want {
			t.Errorf("%s with priority %q: background work %v, want %v", c.op, c.priority, table.background, c.want)
		}
	}
}

// A Table that was written for an earlier release knows no prefix. All keys would be more than the client may
// read.
func TestAPrefixOfASnapshotIsNeverIgnored(t *testing.T) {
	f := start(t, httpapi.Limits{})
	f.ask(t, "GET", "/db?partition=0&snapshot&prefix=a", "").expectLine(t, 501, "prefix")
}
