package router

import (
	"testing"
	"testing/synctest"
	"time"

	"pipelinedht/partition"
)

func TestWriteRetriesApplyAtMostOnce(t *testing.T) {
	for _, c := range []struct {
		name      string
		replies   []reply
		want      error // nil if the write has an outcome
		ids       []int // for each attempt, the number of its ID in order of first use
		attempts  []int
		madeAfter []partition.Seq
	}{
		{"at once", []reply{done}, nil, []int{1}, []int{1}, []partition.Seq{0}},
		{"not sent at first", []reply{notSent, done}, nil, []int{1, 1}, []int{1, 1}, []partition.Seq{0, 0}},
		{"at the wrong node at first", []reply{notPrimary, done}, nil, []int{1, 1}, []int{1, 1}, []partition.Seq{0, 0}},
		{"refused for the moment", []reply{unavailable, done}, nil, []int{1, 1}, []int{1, 1}, []partition.Seq{0, 0}},
		{"lost, then success", []reply{lost, done}, nil, []int{1, 1}, []int{1, 2}, []partition.Seq{0, 0}},
		{"malformed response, then success", []reply{garbage, done}, nil, []int{1, 1}, []int{1, 2}, []partition.Seq{0, 0}},
		{"unknown to the primary, then success", []reply{unknown, done}, nil, []int{1, 1}, []int{1, 2}, []partition.Seq{0, 0}},
		{"lost, refused, not sent, success", []reply{lost, unavailable, notSent, done}, nil, []int{1, 1, 1, 1}, []int{1, 2, 3, 4}, []partition.Seq{0, 0, 0, 0}},
		{"an old ID at first", []reply{oldID, done}, nil, []int{1, 2}, []int{1, 1}, []partition.Seq{0, 300}},
		{"refused, then an old ID", []reply{unavailable, oldID, done}, nil, []int{1, 1, 2}, []int{1, 1, 1}, []partition.Seq{0, 0, 300}},
		{"lost, then an old ID", []reply{lost, oldID, done}, partition.ErrUnknown, []int{1, 1}, []int{1, 2}, []partition.Seq{0, 0}},
		{"an old ID, lost, old again", []reply{oldID, lost, oldID, done}, partition.ErrUnknown, []int{1, 2, 2}, []int{1, 1, 2}, []partition.Seq{0, 300, 300}},
		{"refused until the timeout", []reply{unavailable}, partition.ErrUnavailable, nil, nil, nil},
		{"not sent until the timeout", []reply{notSent}, partition.ErrUnavailable, nil, nil, nil},
		{"lost, then refused until the timeout", []reply{lost, unavailable}, partition.ErrUnknown, nil, nil, nil},
		{"no response until the timeout", []reply{hang}, partition.ErrUnknown, nil, nil, nil},
	} {
		t.Run(c.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				net := &scriptedNet{replies: c.replies}
				r, stop := startRouter(net, mapWithPrimary(1, 2))
				defer stop()

				start := time.Now()
				out, info, err := r.Write(t.Context(), partition.Op{Kind: partition.OpPut, Key: []byte("k"), Value: []byte("v")})

				if c.want == nil && (err != nil || out.Timestamp != 9 || info.ServedBy != "peer2") {
					t.Errorf("got %+v, %+v, %v; want the outcome", out, info, err)
				}
				if c.want != nil {
					wantOnly(t, err, c.want)
				}
				if took := time.Since(start); took > 2200*time.Millisecond {
					t.Errorf("took %v, with a timeout of 2s", took)
				}

				if c.ids == nil {
					return
				}
				checkAttempts(t, net.sent, c.ids, c.attempts, c.madeAfter)
			})
		})
	}
}

func checkAttempts(t *testing.T, got []sentRequest, ids, attempts []int, madeAfter []partition.Seq) {
	t.Helper()
	if len(got) != len(ids) {
		t.Fatalf("sent %d times, want %d", len(got), len(ids))
	}
	seen := make(map[partition.OpID]int)
	for i, s := range got {
		if seen[s.op.ID] == 0 {
			seen[s.op.ID] = len(seen) + 1
		}
		if seen[s.op.ID] != ids[i] || s.op.Attempt != attempts[i] || s.op.MadeAfter != madeAfter[i] {
			t.Errorf("request %d: ID %d, attempt %d, made after %d; want %d, %d, %d",
				i, seen[s.op.ID], s.op.Attempt, s.op.MadeAfter, ids[i], attempts[i], madeAfter[i])
		}
		if s.op.ID.Node != 1 || s.op.ID.Incarnation != 1 || s.op.ID.Counter == 0 || s.op.Term != 1 {
			t.Errorf("request %d: %+v", i, s.op)
		}
	}
}

func TestWriteCarriesUniqueIDAndLatestKnownCommitSequence(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		net := &scriptedNet{replies: []reply{done}}
		r, stop := startRouter(net, mapWithPrimary(1, 2))
		defer stop()
		for range 2 {
			if _, _, err := r.Write(t.Context(), partition.Op{Kind: partition.OpPut, Key: []byte("k")}); err != nil {
				t.Fatal(err)
			}
		}
		checkAttempts(t, net.sent, []int{1, 2}, []int{1, 1}, []partition.Seq{0, 400})
	})
}

func TestWriteOfLargeValueUsesBulkLane(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		net := &scriptedNet{replies: []reply{done}}
		r, stop := startRouter(net, mapWithPrimary(1, 2))
		defer stop()
		for _, size := range []int{256<<10 - 2, 256 << 10} {
			op := partition.Op{Kind: partition.OpPut, Key: []byte("k"), Value: make([]byte, size)}
			if _, _, err := r.Write(t.Context(), op); err != nil {
				t.Fatal(err)
			}
		}
		if net.sent[0].lane != partition.Small || net.sent[1].lane != partition.Bulk {
			t.Errorf("lanes %v, %v", net.sent[0].lane, net.sent[1].lane)
		}
	})
}
