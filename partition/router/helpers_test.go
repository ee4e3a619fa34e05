package router

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"testing"
	"time"

	"pipelinedht/partition"
	"pipelinedht/partition/rpc"
	"pipelinedht/partition/wire"
)

// reply is the scripted result of one call.
type reply struct {
	body []byte
	err  error
	hang bool // block until the call is cancelled
}

// scriptedNet is a Net that records requests and plays its replies in order. It repeats the last one forever.
type scriptedNet struct {
	mu      sync.Mutex
	replies []reply
	sent    []sentRequest
}

type sentRequest struct {
	to   partition.NodeID
	lane partition.Lane
	op   partition.Op // of a write
	key  string       // of a read

	isSparing  bool           // of a batch
	partitions []partition.ID // of a step of a delete by prefix
}

func (s *scriptedNet) Call(ctx context.Context, to partition.NodeID, lane partition.Lane, body ...[]byte) ([]byte, error) {
	r, err := s.next(to, lane, slices.Concat(body...))
	if err != nil {
		return nil, err
	}
	return r.play(ctx)
}

func (s *scriptedNet) Wait(ctx context.Context, to partition.NodeID, body []byte) ([]byte, error) {
	return s.Call(ctx, to, partition.Small, body)
}

// next records a request and returns the reply to it.
func (s *scriptedNet) next(to partition.NodeID, lane partition.Lane, body []byte) (reply, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	c := sentRequest{to: to, lane: lane}
	req, err := rpc.DecodeRequest(body)
	if err != nil {
		return reply{}, err
	}
	switch req := req.(type) {
	case *rpc.Write:
		c.op = req.Op
	case *rpc.Read:
		c.key = string(req.Key)
	case *rpc.Batch:
		c.isSparing = req.IsSparing
	case *rpc.DeleteStep:
		c.partitions = req.Partitions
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

// mapWithPrimary returns a map with the nodes 1 to 3 and a single partition.
func mapWithPrimary(version partition.RingVersion, primary partition.NodeID) *partition.Map {
	m := &partition.Map{Version: version, Level: partition.NewestLevel, Settings: partition.Settings{Partitions: 1, Replicas: 1}}
	for id := partition.NodeID(1); id <= 3; id++ {
		m.Peers = append(m.Peers, partition.Peer{ID: id, Name: fmt.Sprintf("peer%d", uint64(id)), Incarnation: 1, UpAt: 1})
	}
	only := []partition.NodeID{primary}
	m.Rows = []partition.Row{{
		Epoch: partition.Epoch(version), Term: partition.Term(version), Primary: primary, InSync: only, Target: only, MinInSync: 1,
	}}
	return m
}

// startRouter starts the Router of node 1, which has no local primary to call. If m is nil, the Router has no map yet.
func startRouter(net Net, m *partition.Map) (r *Router, stop func()) {
	ctx, cancel := context.WithCancel(context.Background())
	r = New(ctx, Config{
		Self: 1, Incarnation: 1, Net: net, Timeout: 2 * time.Second, TrustedWallClock: time.Now, Logger: slog.New(slog.DiscardHandler),
		UnservedErr: func(partition.ID, time.Duration) error { return nil },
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
	notPrimary  = replyWith(new(rpc.Write), partition.ErrNotPrimary)
	unavailable = replyWith(new(rpc.Write), partition.ErrUnavailable)
	unknown     = replyWith(new(rpc.Write), partition.ErrUnknown)
	oldID       = replyWith(&rpc.Write{Outcome: partition.Outcome{Commit: 300}}, partition.ErrOldID)
	garbage     = reply{body: []byte{200}}
	hang        = reply{hang: true}
	done        = replyWith(&rpc.Write{Outcome: partition.Outcome{Timestamp: 9, Commit: 400}}, nil)
)

// replyWith returns the response in req, or err, as a primary would send it.
func replyWith(req rpc.Call, err error) reply {
	head, rest := rpc.EncodeResponse(req, err)
	return reply{body: append(head, rest...)}
}

// wantOnly checks that err matches want and no other kind of error.
func wantOnly(t *testing.T, err, want error) {
	t.Helper()
	for _, kind := range []error{partition.ErrUnavailable, partition.ErrNotPrimary, partition.ErrOldID, partition.ErrUnknown} {
		if errors.Is(err, kind) != (kind == want) {
			t.Errorf("got error %v, want only %v", err, want)
		}
	}
}
