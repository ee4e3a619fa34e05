package simulation

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"time"

	"pipelinedht/partition"
	"pipelinedht/partition/txn"
)

// lateDecides is a workload of transactions that create two keys, and whose Decide (commit) message is delayed. The
// coordinator sees a broken connection and sends an Abort, which usually arrives first. By the time the Decide arrives,
// the intent (provisional write) may be gone, the anchor (the key whose write commits) may have a new primary, and the
// deadline may have passed. Random network faults rarely produce this case.
type lateDecides struct {
	bursts     *loadBursts
	deliverNow chan struct{} // closed to deliver all delayed messages immediately
	inFlight   sync.WaitGroup

	mu   sync.Mutex
	sent []lateTxn
}

type lateTxn struct {
	low, high string
	err       error // result returned to the client
}

func startLateDecides(bursts *loadBursts) *lateDecides {
	l := &lateDecides{bursts: bursts, deliverNow: make(chan struct{})}
	if !bursts.world.lateDecides {
		return l
	}

	bursts.load.spawn(func() {
		for r := bursts.world.random("course of the late decides"); bursts.load.next(r, time.Second); {
			r := fork(r)
			bursts.load.spawn(func() { l.transact(r) })
		}
	})
	return l
}

func (l *lateDecides) transact(r *rand.Rand) {
	id := fmt.Sprint(r.Uint64())
	one := lateTxn{low: "late/a/" + id, high: "late/b/" + id}
	req := &txn.Request{Operations: []txn.Operation{{Op: addOne(one.low)}, {Op: addOne(one.high)}}, IdempotencyKey: oneOf(r, id, "")}
	delay := oneOf(r, 0, time.Second, 5*time.Second, 15*time.Second, txn.Timeout+time.Second)

	via := l.bursts.client(r)
	if via == nil {
		return
	}
	one.err = via.withSession(l.bursts, func(session txn.Cluster) error {
		_, err := txn.Execute(&lossySession{session, func(decide txn.Step) { l.deliverAfter(delay, decide, r) }}, req)
		return err
	})

	l.mu.Lock()
	defer l.mu.Unlock()
	l.sent = append(l.sent, one)
}

// deliverAfter waits for delay, and then sends the Decide once to the anchor key's current primary.
func (l *lateDecides) deliverAfter(delay time.Duration, decide txn.Step, r *rand.Rand) {
	c := l.bursts.load.c
	l.inFlight.Add(1)
	c.tasks.Go(func() {
		defer l.inFlight.Done()
		select {
		case <-time.After(delay):
		case <-l.deliverNow:
		case <-c.ctx.Done():
			return
		}

		if via := l.bursts.client(r); via != nil {
			_ = via.withSession(l.bursts, func(session txn.Cluster) error { // nobody waits for the reply
				session.Send(&decide)
				return nil
			})
		}
	})
}

// check delivers the remaining Decide messages. Each transaction must then have created both keys or neither,
// consistent with its result. The workload must have halted.
func (l *lateDecides) check(via string) {
	c := l.bursts.load.c
	close(l.deliverNow)
	l.inFlight.Wait()

	committed := 0
	for _, one := range l.sent {
		hasLow, hasHigh := c.get(via, one.low) != "-", c.get(via, one.high) != "-"
		isInDoubt := errors.Is(one.err, partition.ErrUnknown)
		if hasLow != hasHigh || (!isInDoubt && hasLow != (one.err == nil)) {
			c.t.Errorf("check of late decides: %s exists: %t, and %s: %t; their transaction returned %v",
				one.low, hasLow, one.high, hasHigh, one.err)
			return
		}
		if hasLow {
			committed++
		}
	}

	if len(l.sent) > 0 {
		note(c.t, "%d of %d transactions with a late decide have committed", committed, len(l.sent))
	}
}

// lossySession is a txn.Cluster that reports a broken connection for each Decide, and never retries.
type lossySession struct {
	txn.Cluster
	hold func(decide txn.Step)
}

func (s *lossySession) Send(steps ...*txn.Step) {
	if !isDecide(steps) {
		s.Cluster.Send(steps...)
		return
	}

	s.hold(*steps[0])
	steps[0].Err = fmt.Errorf("%w: the connection has broken", partition.ErrUnknown)
}

func (s *lossySession) Retry(_ partition.ID, cause, outcome error) error {
	return fmt.Errorf("%w: %v", outcome, cause)
}

func isDecide(steps []*txn.Step) bool { return len(steps) == 1 && steps[0].Kind == txn.Decide }
