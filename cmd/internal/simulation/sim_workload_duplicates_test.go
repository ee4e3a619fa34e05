package simulation

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"pipelinedht/partition"
	"pipelinedht/partition/txn"
)

// duplicates is a workload that sends several copies of each transaction at almost the same time, through random nodes.
// With random anchors (the key that decides a transaction), the copies are decided in different partitions. They must
// still take effect once, and get the same response.
//
// Each transaction adds to one or two counters of its own, provided that another key exists. That key is created while
// the copies run, so an early copy can be rejected where a later one would commit. Unrelated transactions lock the
// lowest key meanwhile, so that copies stay in its queue while the receipt commits.
type duplicates struct {
	bursts *loadBursts

	mu      sync.Mutex
	sent    []*duplicated
	slowest time.Duration // of all copies
}

// duplicated is one transaction, and what its copies have returned.
type duplicated struct {
	id        string
	counters  []string
	gate      string
	responses []txn.Response
	// wasMissed is set if a copy that found the disks full reported that, although the transaction had committed.
	wasMissed bool
}

func startDuplicates(bursts *loadBursts) *duplicates {
	d := &duplicates{bursts: bursts}
	if !bursts.world.duplicates {
		return d
	}

	bursts.load.spawn(func() {
		for r := bursts.world.random("course of the duplicates"); bursts.load.next(r, time.Second); {
			r := fork(r)
			bursts.load.spawn(func() { d.transact(r) })
		}
	})
	return d
}

// transact sends the copies of a new transaction, and waits for them.
func (d *duplicates) transact(r *rand.Rand) {
	const copies, spread = 4, 10 * cloudFsync
	id := fmt.Sprint(r.Uint64())
	keys := shuffled(r, numbered("duplicated/"+id+"/", 2+r.IntN(2)))
	one := &duplicated{id: id, gate: keys[0], counters: keys[1:]}

	var all sync.WaitGroup
	openGateAfter := oneOf(r, 0, spread, 2*spread)
	if via := d.bursts.client(r); via != nil {
		all.Go(func() {
			time.Sleep(openGateAfter)
			_, _, _ = via.Write(d.bursts.ctx, addOne(one.gate)) // the responses must agree whether or not this succeeds
		})
	}
	for range copies {
		r := fork(r)
		all.Go(func() {
			time.Sleep(between(r, spread/2, 3*spread/2))
			_ = d.sendCopy(r, one, func(session txn.Cluster) txn.Cluster { // a copy without a response proves nothing
				return &watchedSession{session, func() { all.Go(func() { d.sendCopyToFullDisks(fork(r), one) }) }}
			})
		})
	}
	for i := range copies {
		r := fork(r)
		all.Go(func() {
			time.Sleep(between(r, spread/2, 3*spread/2))
			bystander := txn.Operation{Op: addOne(fmt.Sprint("duplicated/", id, "/bystander", i))}
			if via := d.bursts.client(r); via != nil {
				_, _ = via.Transact(d.bursts.ctx, &txn.Request{Operations: []txn.Operation{{Op: partition.Op{Key: []byte(slices.Min(keys))}}, bystander}})
			}
		})
	}
	all.Wait()

	d.mu.Lock()
	defer d.mu.Unlock()
	d.sent = append(d.sent, one)
}

// sendCopy runs one copy of a transaction on a random node, with a session that wrap may alter.
func (d *duplicates) sendCopy(r *rand.Rand, one *duplicated, wrap func(txn.Cluster) txn.Cluster) error {
	via, start := d.bursts.client(r), time.Now()
	if via == nil {
		return partition.ErrUnavailable
	}

	gate := txn.Operation{Op: partition.Op{Key: []byte(one.gate), Condition: partition.Condition{IfPresent: true}}}
	req := &txn.Request{Operations: []txn.Operation{gate}, IdempotencyKey: one.id}
	for _, key := range one.counters {
		req.Operations = append(req.Operations, txn.Operation{Op: addOne(key)})
	}
	return via.withSession(d.bursts, func(session txn.Cluster) error {
		resp, err := txn.Execute(wrap(session), req)

		d.mu.Lock()
		defer d.mu.Unlock()
		d.slowest = max(d.slowest, time.Since(start))
		if err == nil {
			one.responses = append(one.responses, resp)
		}
		return err
	})
}

// sendCopyToFullDisks sends a copy of a committed transaction that cannot lock any key. It must find the receipt anyway.
func (d *duplicates) sendCopyToFullDisks(r *rand.Rand, one *duplicated) {
	err := d.sendCopy(r, one, func(session txn.Cluster) txn.Cluster { return &fullSession{session} })

	d.mu.Lock()
	defer d.mu.Unlock()
	one.wasMissed = one.wasMissed || errors.Is(err, errFullSession)
}

// check compares the responses of each transaction with each other, and with its counters. The workload must have halted.
func (d *duplicates) check(via string) error {
	c := d.bursts.load.c
	committed := 0
	for _, one := range d.sent {
		var sums []int
		for _, key := range one.counters {
			sums = append(sums, sumOf([]byte(c.get(via, key))))
		}
		if err := one.check(sums); err != nil {
			return fmt.Errorf("transaction %s %w: its counters are %v, and its responses %+v", one.id, err, sums, one.responses)
		}
		committed += sums[0]
	}

	if len(d.sent) > 0 {
		note(c.t, "%d of %d duplicated transactions have committed", committed, len(d.sent))
	}
	return nil
}

func (one *duplicated) check(sums []int) error {
	switch {
	case slices.Min(sums) != slices.Max(sums):
		return errors.New("is half applied")
	case sums[0] > 1:
		return errors.New("is applied twice")
	case one.wasMissed:
		return errors.New("had committed, but a retry reported that it had no effect")
	}

	originals := 0
	for _, resp := range one.responses {
		if !resp.Repeated {
			originals++
		}
		isSame := slices.EqualFunc(resp.Results, one.responses[0].Results, func(a, b txn.Result) bool { return a.Outcome == b.Outcome })
		if !isSame || originals > 1 || resp.Committed != (sums[0] == 1) {
			return errors.New("has conflicting responses")
		}
	}
	return nil
}

// watchedSession is a txn.Cluster that reports a commit, and then delays the Resolve steps by a few round trips.
type watchedSession struct {
	txn.Cluster
	onCommit func()
}

func (s *watchedSession) Send(steps ...*txn.Step) {
	s.Cluster.Send(steps...)
	step := steps[0]
	if isDecide(steps) && step.Receipt.Committed && step.Err == nil && step.Reply.Status == txn.Done && !step.Reply.Result.Failed {
		s.onCommit()
		time.Sleep(5 * cloudRoundTrip)
	}
}

var errFullSession = fmt.Errorf("%w: the simulated session writes no intents", partition.ErrNoSpace)

// fullSession is a txn.Cluster whose Prepare steps fail for lack of space.
type fullSession struct{ txn.Cluster }

func (s *fullSession) Send(steps ...*txn.Step) {
	if steps[0].Kind != txn.Prepare {
		s.Cluster.Send(steps...)
		return
	}
	for _, step := range steps {
		step.Err = errFullSession
	}
}
