package httpapi_test

import (
	"context"
	"fmt"
	"strconv"
	"strings"
	"testing"

	"pipelinedht/partition"
	"pipelinedht/partition/kv"
)

// If primaries leave values out of a group, the node executes the rest of the group again. That must never include a write.
func TestBatchAppliesWriteOnceIfValuesAroundItOverflow(t *testing.T) {
	const gets = 12
	page := strings.Repeat("p", 30_000)
	for position := range gets + 1 {
		simulated(t, kv.Limits{}, func(t *testing.T, f *fixture) {
			var returned, group int32
			f.table.afterBatchRead = func(_ context.Context, res *partition.Result) { // a primary returns three values a call
				if current := int32(f.table.batches.Load()); current != group {
					returned, group = 0, current
				}
				if returned++; returned > 3 {
					res.LeaveOut(0)
				}
			}

			var lines strings.Builder
			for i := range gets + 1 {
				if i == position {
					lines.WriteString(`{"op":"add","key":"counter","by":1}` + "\n")
					continue
				}
				f.table.set(strconv.Itoa(i), page, 1)
				fmt.Fprintf(&lines, `{"op":"get","key":"%d"}`+"\n", i)
			}

			results := f.batchResults(t, "", lines.String())
			if len(results) != gets+1 {
				t.Fatalf("the add in line %d: got %d results, want %d", position+1, len(results), gets+1)
			}
			for i, got := range results {
				if want := map[bool]string{true: "1", false: page}[i == position]; string(got.Value) != want {
					t.Errorf("the add in line %d: line %d has the value %.9q, want %.9q", position+1, i+1, got.Value, want)
				}
			}
			f.expectValue(t, "counter", "1")
			if position == 0 && f.table.batches.Load() < 2 {
				t.Error("the gets behind the add took one call, want them to overflow")
			}
		})
	}
}
