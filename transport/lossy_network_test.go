package transport_test

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"pipelinedht/partition"
	"pipelinedht/partition/wire"
	"pipelinedht/tests/pipenet"
	"pipelinedht/tests/soak"
)

func newRand(t *testing.T) *rand.Rand {
	t.Helper()
	seed := soak.Seed(t)
	return rand.New(rand.NewPCG(seed, seed))
}

// deliveryChecker checks that the messages of each sender and lane arrive at a node in order, and counts how often each
// call is executed.
type deliveryChecker struct {
	t  *testing.T
	mu sync.Mutex
	// by sender and lane
	last     map[string]uint64
	messages int
	// executed counts the executions of each call. The keys leave pendingCall.to zero.
	executed map[pendingCall]int
}

func (l *deliveryChecker) handler() *handler {
	return &handler{
		message: func(from partition.NodeID, inc partition.Incarnation, lane partition.Lane, body []byte) {
			n := binary.BigEndian.Uint64(body)
			key := fmt.Sprint(from, lane)
			l.mu.Lock()
			defer l.mu.Unlock()
			if n <= l.last[key] {
				l.t.Errorf("message %d from %v on %v after %d", n, from, lane, l.last[key])
			}
			l.last[key] = n
			l.messages++
		},
		call: func(_ context.Context, from partition.NodeID, _ partition.Lane, body []byte) []byte {
			l.mu.Lock()
			l.executed[pendingCall{from: from, number: binary.BigEndian.Uint64(body)}]++
			l.mu.Unlock()
			time.Sleep(time.Duration(body[7]) * time.Millisecond) // simulated
			return body
		},
	}
}

// Four nodes run for a simulated minute, over connections that are closed or blackholed at random.
func TestLossyNetworkKeepsOrderAndAtMostOnceDelivery(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		random := newRand(t)
		net, book := pipenet.New(), newAddressBook()
		const nodes = 4
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()

		var running sync.WaitGroup
		checkers := make(map[partition.NodeID]*deliveryChecker)
		var started []*node
		for id := partition.NodeID(1); id <= nodes; id++ {
			checkers[id] = &deliveryChecker{t: t, last: make(map[string]uint64), executed: make(map[pendingCall]int)}
			started = append(started, startPiped(t, net, book, id, 1, checkers[id].handler()))
		}

		outcomes := &outcomes{byCall: make(map[pendingCall]error)}
		for from := range nodes {
			for to := range nodes {
				if from == to {
					continue
				}
				running.Go(func() { sendNumbers(ctx, started[from], started[to].id.Node) })
				running.Go(func() { outcomes.callNumbers(ctx, started[from], started[to].id.Node) })
			}
		}

		for ctx.Err() == nil {
			time.Sleep(time.Duration(random.IntN(2000)) * time.Millisecond)
			injectFaults(net, random)
		}
		running.Wait()

		for i, n := range started {
			n.stop()
			if checkers[n.id.Node].messages == 0 {
				t.Errorf("node %d got no message", i)
			}
		}
		outcomes.check(t, checkers)
	})
}

// injectFaults closes or blackholes one connection in ten. Sometimes it also makes all dials fail until it is called
// again.
func injectFaults(net *pipenet.Net, random *rand.Rand) {
	net.Refuse(random.IntN(4) == 0)
	dice := random.IntN(3)
	seed := random.Uint64()
	net.Each(func(c *pipenet.Conn) {
		seed = seed*6364136223846793005 + 1442695040888963407
		switch {
		case seed>>33%10 != 0:
		case dice == 0:
			c.Blackhole()
		default:
			c.Close()
		}
	})
}

func sendNumbers(ctx context.Context, from *node, to partition.NodeID) {
	var n uint64
	for ctx.Err() == nil {
		for lane := partition.Control; lane <= partition.Bulk; lane++ {
			for range 2 {
				n++
				from.Send(to, lane, binary.BigEndian.AppendUint64(nil, n))
			}
		}
		time.Sleep(40 * time.Millisecond)
	}
}

// outcomes records the result of each call.
type outcomes struct {
	mu     sync.Mutex
	byCall map[pendingCall]error
}

// pendingCall identifies a call by its two nodes and its number.
type pendingCall struct {
	from, to partition.NodeID
	number   uint64
}

func (o *outcomes) callNumbers(ctx context.Context, from *node, to partition.NodeID) {
	for n := uint64(1); ctx.Err() == nil; n++ {
		body := binary.BigEndian.AppendUint64(nil, n)
		callCtx, cancel := context.WithTimeout(ctx, 200*time.Millisecond)
		reply, err := from.Call(callCtx, to, partition.Small, body)
		cancel()
		if err == nil && string(reply) != string(body) {
			err = fmt.Errorf("wrong reply %x", reply)
		}
		o.mu.Lock()
		o.byCall[pendingCall{from.id.Node, to, n}] = err
		o.mu.Unlock()
	}
}

func (o *outcomes) check(t *testing.T, checkers map[partition.NodeID]*deliveryChecker) {
	t.Helper()
	var done, lost, notSent int
	for c, err := range o.byCall {
		times := checkers[c.to].executed[pendingCall{from: c.from, number: c.number}]
		wrong := times > 1
		switch {
		case err == nil:
			done++
			wrong = times != 1
		case errors.Is(err, wire.ErrNotSent):
			notSent++
			wrong = times != 0
		case errors.Is(err, wire.ErrLost):
			lost++
		default:
			wrong = true
		}
		if wrong {
			t.Errorf("call %+v was executed %d times and returned error %v", c, times, err)
		}
	}
	t.Logf("%d calls done, %d lost, %d not sent", done, lost, notSent)
	if done == 0 || lost == 0 || notSent == 0 {
		t.Error("the test did not produce every outcome")
	}
}
