package router

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"pipelinedht/partition"
	"pipelinedht/partition/rpc"
	"pipelinedht/partition/wire"
)

// reply is one scripted answer to a call.
type reply struct {
	body []byte
	err  error
	hang bool // until the call's context ends
}

// script is a Net that answers requests in order, the last reply again and again, and notes them.
type script struct {
	mu      sync.Mutex
	replies []reply
	sent    []sent
}

type sent struct {
	to   partition.NodeID
	lane partition.Lane
	op   partition.Op // of a write
	key  string       // of a read
}

func (s *script) Call(ctx context.Context, to partition.NodeID, lane partition.Lane, body ...[]byte) ([]byte, error) {
	r, err := s.next(to, lane, slices.Concat(body...))
	if err != nil {
		return nil, err
	}
	return r.play(ctx)
}

func (s *script) Wait(ctx context.Context, to partition.NodeID, body []byte) ([]byte, error) {
	return s.Call(ctx, to, partition.Small, body)
}

// next notes a request and returns the reply to it.
func (s *script) next(to partition.NodeID, lane partition.Lane, body []byte) (reply, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	c := sent{to: to, lane: lane}
	q, err := rpc.DecodeRequest(body)
	if err != nil {
		return reply{}, err
	}
	switch q := q.(type) {
	case *rpc.Write:
		c.op = q.Op
	case *rpc.Read:
		c.key = string(q.Key)
	}
	s.sent = append(s.sent, c)
	return s.replies[min(len(s.sent), len(s.replies))-1], nil
}

func (r reply) play(ctx context.Context) ([]byte, error) {
	if r.hang {
		<-ctx.Done()
		return nil, ctx.Err()
	}
	return r.body, r.err
}

// mapWithPrimary returns a map of one partition with that primary. Its peers are the nodes 1 to 3.
func mapWithPrimary(version partition.Version, primary partition.NodeID) *partition.Map {
	m := &partition.Map{Version: version, Settings: partition.Settings{Partitions: 1, Replicas: 1}}
	for id := partition.NodeID(1); id <= 3; id++ {
		m.Peers = append(m.Peers, partition.Peer{ID: id, Name: fmt.Sprintf("peer%d", uint64(id)), Incarnation: 1, UpAt: 1})
	}
	only := []partition.NodeID{primary}
	m.Table = []partition.Row{{
		Epoch: partition.Epoch(version), Term: partition.Term(version), Primary: primary, InSync: only, Target: only, MinInSync: 1,
	}}
	return m
}

// start returns the Router of node 1, which is not primary of any partition; call stop. If m is nil, the map
// does not show the node yet.
func start(net Net, m *partition.Map) (r *Router, stop func()) {
	ctx, cancel := context.WithCancel(context.Background())
	r = New(ctx, Config{
		Self: 1, Incarnation: 1, Net: net, Timeout: 2 * time.Second, TrustedWallClock: time.Now, Logger: slog.New(slog.DiscardHandler),
		WhyUnserved: func(partition.ID, time.Duration) error { return nil },
	})
	if m != nil {
		r.Adopt(m, true)
	}
	var ticks sync.WaitGroup
	ticks.Go(func() {
		for ctx.Err() == nil {
			time.Sleep(100 * time.Millisecond)
			r.Tick()
		}
	})
	return r, func() {
		cancel()
		ticks.Wait()
	}
}

var (
	lost        = reply{err: errors.New("connection lost")}
	notSent     = reply{err: fmt.Errorf("dial: %w", wire.ErrNotSent)}
	notPrimary  = answered(new(rpc.Write), partition.ErrNotPrimary)
	unavailable = answered(new(rpc.Write), partition.ErrUnavailable)
	unknown     = answered(new(rpc.Write), partition.ErrUnknown)
	oldID       = answered(&rpc.Write{Outcome: partition.Outcome{Commit: 300}}, partition.ErrOldID)
	garbage     = reply{body: []byte{200}}
	hang        = reply{hang: true}
	done        = answered(&rpc.Write{Outcome: partition.Outcome{Stamp: 9, Commit: 400}}, nil)
)

// answered is the reply of a node that has answered q, or refused it with err.
func answered(q rpc.Call, err error) reply {
	head, rest := rpc.EncodeResponse(q, err)
	return reply{body: append(head, rest...)}
}

func TestAWriteIsRepeatedOnlyAsFarAsItCannotHappenTwice(t *testing.T) {
	for _, c := range []struct {
		name      string
		replies   []reply
		want      error // nil: the write has an outcome
		ids       []int // which ID each attempt has
		attempts  []int
		madeAfter []partition.Seq
	}{
		{"at once", []reply{done}, nil, []int{1}, []int{1}, []partition.Seq{0}},
		{"not sent at first", []reply{notSent, done}, nil, []int{1, 1}, []int{1, 1}, []partition.Seq{0, 0}},
		{"at the wrong node at first", []reply{notPrimary, done}, nil, []int{1, 1}, []int{1, 1}, []partition.Seq{0, 0}},
		{"refused for the moment", []reply{unavailable, done}, nil, []int{1, 1}, []int{1, 1}, []partition.Seq{0, 0}},
		{"lost, then answered", []reply{lost, done}, nil, []int{1, 1}, []int{1, 2}, []partition.Seq{0, 0}},
		{"a reply that makes no sense, then answered", []reply{garbage, done}, nil, []int{1, 1}, []int{1, 2}, []partition.Seq{0, 0}},
		{"unknown to the primary, then answered", []reply{unknown, done}, nil, []int{1, 1}, []int{1, 2}, []partition.Seq{0, 0}},
		{"lost, refused, not sent, answered", []reply{lost, unavailable, notSent, done}, nil, []int{1, 1, 1, 1}, []int{1, 2, 3, 4}, []partition.Seq{0, 0, 0, 0}},
		{"an old ID at first", []reply{oldID, done}, nil, []int{1, 2}, []int{1, 1}, []partition.Seq{0, 300}},
		{"refused, then an old ID", []reply{unavailable, oldID, done}, nil, []int{1, 1, 2}, []int{1, 1, 1}, []partition.Seq{0, 0, 300}},
		{"lost, then an old ID", []reply{lost, oldID, done}, partition.ErrUnknown, []int{1, 1}, []int{1, 2}, []partition.Seq{0, 0}},
		{"an old ID, lost, old again", []reply{oldID, lost, oldID, done}, partition.ErrUnknown, []int{1, 2, 2}, []int{1, 1, 2}, []partition.Seq{0, 300, 300}},
		{"refused to the end", []reply{unavailable}, partition.ErrUnavailable, nil, nil, nil},
		{"not sent to the end", []reply{notSent}, partition.ErrUnavailable, nil, nil, nil},
		{"lost, then refused to the end", []reply{lost, unavailable}, partition.ErrUnknown, nil, nil, nil},
		{"no answer to the end", []reply{hang}, partition.ErrUnknown, nil, nil, nil},
	} {
		t.Run(c.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				net := &script{replies: c.replies}
				r, stop := start(net, mapWithPrimary(1, 2))
				defer stop()
				began := time.Now()
				out, info, err := r.Write(t.Context(), partition.Op{Kind: partition.OpPut, Key: []byte("k"), Value: []byte("v")})
				if c.want == nil && (err != nil || out.Stamp != 9 || info.ServedBy != "peer2") {
					t.Errorf("got %+v, %+v, %v; want the outcome", out, info, err)
				}
				if c.want != nil {
					wantOnly(t, err, c.want)
				}
				if took := time.Since(began); took > 2200*time.Millisecond {
					t.Errorf("took %v, with a timeout of 2s", took)
				}
				if c.ids == nil {
					return
				}
				checkSendings(t, net.sent, c.ids, c.attempts, c.madeAfter)
			})
		})
	}
}

// wantOnly checks that err is want, and none of the errors with another meaning.
func wantOnly(t *testing.T, err, want error) {
	t.Helper()
	for _, kind := range []error{partition.ErrUnavailable, partition.ErrNotPrimary, partition.ErrOldID, partition.ErrUnknown} {
		if errors.Is(err, kind) != (kind == want) {
			t.Errorf("got error %v, want only %v", err, want)
		}
	}
}

func checkSendings(t *testing.T, got []sent, ids, attempts []int, madeAfter []partition.Seq) {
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
			t.Errorf("sending %d: ID %d, attempt %d, made after %d; want %d, %d, %d",
				i, seen[s.op.ID], s.op.Attempt, s.op.MadeAfter, ids[i], attempts[i], madeAfter[i])
		}
		if s.op.ID.Node != 1 || s.op.ID.Incarnation != 1 || s.op.ID.Counter == 0 || s.op.Term != 1 {
			t.Errorf("sending %d: %+v", i, s.op)
		}
	}
}

func TestEachWriteHasItsOwnIDAndTheLatestCommitSequence(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		net := &script{replies: []reply{done}}
		r, stop := start(net, mapWithPrimary(1, 2))
		defer stop()
		for range 2 {
			if _, _, err := r.Write(t.Context(), partition.Op{Kind: partition.OpPut, Key: []byte("k")}); err != nil {
				t.Fatal(err)
			}
		}
		checkSendings(t, net.sent, []int{1, 2}, []int{1, 1}, []partition.Seq{0, 400})
	})
}

func TestACallThatWaitsForAFormerPrimaryGoesOnAtTheNewOne(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		net := &script{replies: []reply{hang, done}}
		r, stop := start(net, mapWithPrimary(1, 2))
		defer stop()
		time.AfterFunc(100*time.Millisecond, func() { r.Adopt(mapWithPrimary(2, 3), true) })
		began := time.Now()
		_, info, err := r.Write(t.Context(), partition.Op{Kind: partition.OpPut, Key: []byte("k")})
		if err != nil || info.ServedBy != "peer3" || info.Version != 2 {
			t.Errorf("got %+v, %v", info, err)
		}
		if took := time.Since(began); took > 600*time.Millisecond {
			t.Errorf("took %v", took)
		}
		if len(net.sent) != 2 || net.sent[0].op.ID != net.sent[1].op.ID || net.sent[1].op.Attempt != 2 ||
			net.sent[1].to != 3 || net.sent[1].op.Term != 2 {
			t.Errorf("sent %+v", net.sent)
		}
	})
}

func TestACancelledWriteIsUnknownAndACancelledReadIsNot(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, stop := start(&script{replies: []reply{hang}}, mapWithPrimary(1, 2))
		defer stop()
		ctx, cancel := context.WithTimeout(t.Context(), 50*time.Millisecond)
		defer cancel()
		_, _, err := r.Write(ctx, partition.Op{Kind: partition.OpPut, Key: []byte("k")})
		wantOnly(t, err, partition.ErrUnknown)
		_, err = r.Get(ctx, []byte("k"), 1<<10)
		wantOnly(t, err, partition.ErrUnavailable)
	})
}

func TestAReadIsRepeatedUntilItIsAnswered(t *testing.T) {
	found := answered(&rpc.Read{Result: partition.Result{Found: true, Record: partition.Record{Stamp: 5, Value: []byte("v")}}}, nil)
	for _, c := range []struct {
		name    string
		most    int
		replies []reply
		lanes   []partition.Lane
	}{
		{"at once", 1 << 10, []reply{found}, []partition.Lane{partition.Small}},
		{"after faults of all kinds", 1 << 10, []reply{lost, notSent, unavailable, garbage, found}, []partition.Lane{0: 1, 1, 1, 1, 1}},
		{"when it may be large", 256 << 10, []reply{found}, []partition.Lane{partition.Bulk}},
	} {
		t.Run(c.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				net := &script{replies: c.replies}
				r, stop := start(net, mapWithPrimary(1, 2))
				defer stop()
				res, err := r.Get(t.Context(), []byte("k"), c.most)
				if err != nil || !res.Found || string(res.Record.Value) != "v" || res.ServedBy != "peer2" || res.Version != 1 {
					t.Errorf("got %+v, %v", res, err)
				}
				for i, s := range net.sent {
					if i >= len(c.lanes) || s.lane != c.lanes[i] || s.key != "k" {
						t.Errorf("sent %+v, want lanes %v", net.sent, c.lanes)
						break
					}
				}
			})
		})
	}
}

func TestALargeValueTravelsOnTheBulkLane(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		net := &script{replies: []reply{done}}
		r, stop := start(net, mapWithPrimary(1, 2))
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

func TestNothingIsDoneBeforeTheMapShowsTheNode(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		net := &script{replies: []reply{done}}
		r, stop := start(net, nil)
		defer stop()
		_, _, err := r.Write(t.Context(), partition.Op{Kind: partition.OpPut, Key: []byte("k")})
		wantOnly(t, err, partition.ErrUnavailable)
		if len(net.sent) > 0 {
			t.Errorf("sent %+v", net.sent)
		}
		time.AfterFunc(time.Second, func() { r.Adopt(mapWithPrimary(2, 2), true) })
		if _, _, err := r.Write(t.Context(), partition.Op{Kind: partition.OpPut, Key: []byte("k")}); err != nil {
			t.Errorf("once up: %v", err)
		}
	})
}

func TestACommitSequenceCountsOnlySinceItsPartitionBeganAnew(t *testing.T) {
	r := New(t.Context(), Config{})
	r.Adopt(&partition.Map{Version: 1, Table: make([]partition.Row, 2)}, true)
	learn := func(by partition.Version, seqs ...partition.Seq) {
		for p, seq := range seqs {
			r.LearnCommit(partition.ID(p), by, seq)
		}
	}
	learn(1, 300, 400, 1) // the cluster has no third partition
	learn(1, 200, 400)
	w := writeAttempts{r: r}
	w.prepare(r.routes.Load(), 0)
	if w.Op.MadeAfter != 300 {
		t.Fatalf("a write was made after %d, want 300", w.Op.MadeAfter)
	}
	w.maybeDone = true

	r.Adopt(&partition.Map{Version: 7, Table: []partition.Row{{ResetAt: 7}, {}}}, true)
	learn(6, 600, 410) // from a node that does not know yet that partition 0 was reset
	now := r.routes.Load()
	first, second := &now.commits[0], &now.commits[1]
	w.prepare(now, 0)
	if w.Op.MadeAfter != 0 || w.Op.Attempt != 2 || first.get(7) != 0 || second.get(0) != 410 {
		t.Errorf("the write was made after %d, the partitions are at %d and %d; want 0, 0, 410",
			w.Op.MadeAfter, first.get(7), second.get(0))
	}
	learn(7, 3)
	first.learn(0, 500) // the late answer to a write before the reset
	if got := first.get(7); got != 3 {
		t.Errorf("the partition that began anew is at %d, want 3", got)
	}
}

// A primary looks for an ID only among the entries after MadeAfter. If MadeAfter were raised when the write
// may already have been carried out, the write could be carried out twice.
func TestMadeAfterIsRaisedOnlyWhereSurelyNothingWasDone(t *testing.T) {
	for _, c := range []struct {
		name      string
		first     []reply
		attempts  []int
		madeAfter []partition.Seq
	}{
		{"not sent", []reply{notSent}, []int{1, 1}, []partition.Seq{300, 500}},
		{"refused", []reply{unavailable}, []int{1, 1}, []partition.Seq{300, 500}},
		{"lost", []reply{lost}, []int{1, 2}, []partition.Seq{300, 300}},
		{"answered with nonsense", []reply{garbage}, []int{1, 2}, []partition.Seq{300, 300}},
		{"unknown to the primary", []reply{unknown}, []int{1, 2}, []partition.Seq{300, 300}},
		{"lost, then refused", []reply{lost, unavailable}, []int{1, 2, 3}, []partition.Seq{300, 300, 300}},
	} {
		t.Run(c.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				net := &script{replies: append(c.first, done)}
				r, stop := start(net, mapWithPrimary(1, 2))
				defer stop()
				r.LearnCommit(0, 1, 300)
				time.AfterFunc(minPause/2, func() { r.LearnCommit(0, 1, 500) })
				if _, _, err := r.Write(t.Context(), partition.Op{Kind: partition.OpPut, Key: []byte("k")}); err != nil {
					t.Error(err)
				}
				ids := make([]int, len(c.madeAfter))
				for i := range ids {
					ids[i] = 1
				}
				checkSendings(t, net.sent, ids, c.attempts, c.madeAfter)
			})
		})
	}
}
