package txn

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"slices"

	"pipelinedht/partition"
)

// Sender carries steps to primaries.
type Sender interface {
	PartitionOf(key []byte) partition.ID
	// Send makes one attempt at each step, concurrently. It sets Term, and returns when each has its Reply or Err.
	Send(steps ...*Step)
}

// Cluster is the coordinator's view of the cluster, for one request.
type Cluster interface {
	Sender
	// Level returns the feature level in this node's map.
	Level() partition.Level
	// Now reads the TTL clock.
	Now() (partition.Time, error)
	// Begin returns a new attempt with ID, Cluster, Home and Term. The attempt counts as running until End.
	Begin(home partition.ID) Attempt
	End(id partition.OpID)
	// Retry waits a moment after a step in partition p has failed with cause. If it is time to give up, it returns an
	// error that wraps outcome.
	Retry(p partition.ID, cause, outcome error) error
}

var (
	errAborted = fmt.Errorf("%w: the attempt was aborted, as after a failover", partition.ErrUnavailable)
	errTooLate = fmt.Errorf("%w: the request could not be decided within %v", partition.ErrUnavailable, Timeout)
)

// Execute coordinates a request. After partition.ErrUnknown, all of it or nothing takes effect. After any other
// error this call has changed nothing.
func Execute(c Cluster, req *Request) (Response, error) {
	co := newCoordinator(c, req)
	for {
		resp, err := co.try()
		if err == nil || isFinal(err) {
			return resp, err
		}
		if err := c.Retry(co.failedAt, err, partition.ErrUnavailable); err != nil {
			return Response{}, err
		}
	}
}

// isFinal reports whether another attempt is pointless, or not allowed.
func isFinal(err error) bool {
	for _, final := range []error{partition.ErrUnknown, partition.ErrNoSpace, errTooLate, ErrStale, ErrKeyReused, ErrReadTooLarge} {
		if errors.Is(err, final) {
			return true
		}
	}
	return false
}

// coordinator is the state of one request.
type coordinator struct {
	cluster Cluster
	req     *Request
	// prepared has the indexes of all lines but the anchor, in lock order: by descending key. The lowest key comes
	// last, so a write of K that checks K.lock needs no intent for its value, which may be large.
	prepared    []int
	anchor      int
	home        partition.ID
	level       partition.Level // for which name and fingerprint were made
	name        Name            // with an idempotency key
	fingerprint uint64          // 0 without one
	maxBytes    int             // see Step.MaxBytes
	deadline    partition.Time
	failedAt    partition.ID // the partition of the last step that failed

	// Of the current attempt:
	attempt Attempt
	results []Result // in lock order
	held    []bool   // in lock order: the key may have an intent
}

func newCoordinator(c Cluster, req *Request) *coordinator {
	co := &coordinator{cluster: c, req: req}
	order := make([]int, len(req.Lines))
	for i := range order {
		if order[i] = i; req.Lines[i].Get {
			co.maxBytes = MaxReadBytes + partition.MaxFields
		}
	}
	slices.SortFunc(order, func(a, b int) int { return bytes.Compare(req.Lines[b].Op.Key, req.Lines[a].Op.Key) })
	co.prepared, co.anchor = order[:len(order)-1], order[len(order)-1]
	key := req.Lines[co.anchor].Op.Key
	co.home = c.PartitionOf(key)
	co.failedAt = co.home
	return co
}

// try makes one attempt. Its error wraps partition.ErrUnknown only if the request may have been committed.
func (co *coordinator) try() (Response, error) {
	if err := co.begin(); err != nil {
		return Response{}, err
	}
	defer co.cluster.End(co.attempt.ID)
	err := co.prepare()
	failed := slices.ContainsFunc(co.results, func(r Result) bool { return r.Failed })
	if err != nil || failed {
		co.release(0)
	}
	// With an idempotency key, a refusal may be the effect of an earlier send, whose response then counts.
	var reply Reply
	switch {
	case failed && co.fingerprint == 0:
		return co.respond(&Receipt{Prepared: co.results}), nil
	case err == nil || failed:
		reply, err = co.decide(!failed)
	case co.fingerprint != 0 && isFinal(err):
		if found, abortErr := co.abort(co.fingerprint, partition.ErrUnavailable); abortErr != nil || found.Status == Found {
			reply, err = found, abortErr
		}
	}
	if err == nil && co.isOfOtherLevel(&reply.Receipt) {
		reply.Receipt, err = co.fetchResults(reply.Receipt.Fingerprint)
	}
	switch {
	case errors.Is(err, partition.ErrUnknown):
		return Response{}, err // the primaries settle the intents
	case err != nil:
		co.release(0)
		return Response{}, err
	}
	return co.finish(&reply.Receipt)
}

func (co *coordinator) begin() error {
	if co.deadline == 0 {
		now, err := co.cluster.Now()
		if err != nil {
			return err
		}
		co.deadline = now.After(Timeout)
		if co.req.IdempotencyKey != "" && co.req.Arrival != nil && co.req.Arrival.IsStale() {
			return ErrStale
		}
	}
	if err := co.identify(); err != nil {
		return err
	}
	co.attempt = co.cluster.Begin(co.home)
	co.attempt.Deadline, co.attempt.Receipt = co.deadline, co.name
	if co.fingerprint == 0 {
		co.attempt.Receipt = anonymousName(co.attempt.ID)
	}
	co.results, co.held = make([]Result, len(co.prepared)), make([]bool, len(co.prepared))
	return nil
}

// prepare locks all keys but the anchor, or stops at a line that fails. It tries all keys at once. If one is busy, it
// releases those that come later in lock order, waits for that one alone, and tries the rest at once again (T7).
func (co *coordinator) prepare() error {
	for next, wait := 0, false; next < len(co.prepared); {
		end := len(co.prepared)
		if wait = wait || next == end-1; wait {
			end = next + 1
		}
		steps := make([]*Step, end-next)
		for i := range steps {
			steps[i] = co.step(Prepare, co.req.Lines[co.prepared[next+i]])
			steps[i].Wait = wait
		}
		co.cluster.Send(steps...)
		busy, failed, err := co.record(next, steps)
		if err != nil || failed {
			return err
		}
		if next, wait = end, busy >= 0; wait {
			if next = busy; HoldAndWait.isEnabled() {
				continue
			}
			if err := co.release(busy); err != nil {
				return err
			}
		}
	}
	return nil
}

// record takes in the replies to the prepares from the position first on. busy is the first position whose key is
// locked, or -1.
func (co *coordinator) record(first int, steps []*Step) (busy int, failed bool, err error) {
	busy = -1
	for i, s := range slices.Backward(steps) {
		co.results[first+i] = s.Reply.Result
		switch {
		case s.Err != nil:
			co.held[first+i] = errors.Is(s.Err, partition.ErrUnknown)
			err = co.stepFailed(s)
		case s.Reply.Status == Busy:
			busy = first + i
		case s.Reply.Result.Failed:
			failed = true
		default:
			co.held[first+i] = true
			if s.Reply.Status == TooLarge {
				err = ErrReadTooLarge
			}
		}
	}
	if co.bytesRead() > co.maxBytes {
		err = ErrReadTooLarge
	}
	return busy, failed, err
}

func (co *coordinator) bytesRead() (bytes int) {
	for i := range co.results {
		bytes += len(co.results[i].Value)
	}
	return bytes
}

// stepFailed returns the error of a step as that of the attempt. Only a Decide can make a request's outcome unknown.
func (co *coordinator) stepFailed(s *Step) error {
	co.failedAt = s.Partition
	if errors.Is(s.Err, partition.ErrUnknown) {
		return fmt.Errorf("%w: partition %d does not respond", partition.ErrUnavailable, s.Partition)
	}
	return s.Err
}

// release releases the intents from a position in lock order on. It tries once: a primary settles what is left.
func (co *coordinator) release(from int) (err error) {
	var steps []*Step
	for i := from; i < len(co.held); i++ {
		if co.held[i] {
			co.held[i] = false
			steps = append(steps, resolveStep(co.cluster, co.attempt, co.req.Lines[co.prepared[i]].Op.Key, false))
		}
	}
	if len(steps) > 0 {
		co.cluster.Send(steps...)
	}
	for _, s := range steps {
		if s.Err != nil {
			err = co.stepFailed(s)
		}
	}
	return err
}

// decide has the anchor's primary decide the attempt, and returns a reply with the request's receipt. Without commit it
// only records that a line has failed.
func (co *coordinator) decide(commit bool) (Reply, error) {
	s := co.step(Decide, co.req.Lines[co.anchor])
	s.Receipt = Receipt{Attempt: co.attempt.ID, Committed: commit, Fingerprint: co.fingerprint}
	if commit {
		s.MaxBytes = max(s.MaxBytes-co.bytesRead(), min(s.MaxBytes, 1))
		s.Receipt.Partitions = co.participants()
	} else {
		s.Line = Line{Op: partition.Op{Key: s.Line.Op.Key}}
		dropSuccesses(co.results)
	}
	if co.fingerprint != 0 {
		s.Receipt.Prepared, s.AtReceiptLevel = co.results, co.level >= partition.ReceiptLevel
	}
	co.cluster.Send(s)
	co.failedAt = co.home
	reply, err := s.Reply, s.Err
	if errors.Is(err, partition.ErrUnknown) {
		if reply, err = co.abort(co.fingerprint, partition.ErrUnknown); err == nil && reply.Status == TooLate {
			err = fmt.Errorf("%w: the primary has not responded within %v", partition.ErrUnknown, Timeout)
		}
	}
	if err != nil {
		return reply, err
	}
	switch reply.Status {
	case Done:
		reply.Receipt = s.Receipt
		reply.Receipt.DecidedAt = reply.DecidedAt
		reply.Receipt.Anchor, reply.Receipt.Committed = reply.Result, commit && !reply.Result.Failed
	case Found:
	case TooLarge:
		err = ErrReadTooLarge
	case TooLate:
		err = errTooLate
	default:
		err = errAborted
	}
	return reply, err
}

// participants returns the partitions in which the attempt has intents that depend on its decision. Those of a request
// that only reads do not: to commit them is to release them.
func (co *coordinator) participants() []partition.ID {
	if co.fingerprint == 0 && !slices.ContainsFunc(co.req.Lines, func(l Line) bool { return l.Writes() }) {
		return nil
	}
	var ids []partition.ID
	for _, i := range co.prepared {
		ids = append(ids, co.cluster.PartitionOf(co.req.Lines[i].Op.Key))
	}
	slices.Sort(ids)
	return slices.Compact(ids)
}

// abort retries an Abort until it has a reply. Otherwise its error wraps outcome. A receipt in the reply has its
// results if it has that fingerprint.
func (co *coordinator) abort(fingerprint uint64, outcome error) (Reply, error) {
	for {
		s := abortStep(co.attempt)
		s.MaxBytes, s.Receipt.Fingerprint = co.maxBytes, fingerprint
		if co.cluster.Send(s); s.Err == nil {
			return s.Reply, nil
		}
		if err := co.cluster.Retry(co.home, co.stepFailed(s), outcome); err != nil {
			return Reply{}, err
		}
	}
}

// finish executes the decision of a receipt, which is of this attempt or of an earlier send of the request.
func (co *coordinator) finish(r *Receipt) (Response, error) {
	repeated := r.Attempt != co.attempt.ID
	if repeated || !r.Committed {
		co.release(0)
	}
	if !repeated {
		r.Prepared = co.results
	} else if r.Fingerprint != co.fingerprint || len(r.Prepared) != len(co.prepared) {
		return Response{}, co.reuseError(r)
	}
	if r.Committed {
		if err := co.commit(r); err != nil {
			return Response{}, err
		}
	}
	if r.Anchor.LacksValue {
		if err := co.readAnchorAgain(&r.Anchor); err != nil {
			return Response{}, err
		}
	}
	resp := co.respond(r)
	resp.Repeated = repeated
	return resp, nil
}

// readAnchorAgain fills in the value of a get, which was lost with the reply to the Decide. A receipt without an
// idempotency key keeps no large value for so rare a case.
func (co *coordinator) readAnchorAgain(res *Result) error {
	key := co.req.Lines[co.anchor].Op.Key
	again, err := Execute(co.cluster, &Request{Lines: []Line{{Op: partition.Op{Key: key}, Get: true}}})
	if err != nil || again.Results[0].Stamp != res.Stamp {
		return fmt.Errorf("%w: the transaction has taken effect, but the value that it read of %.100q is lost; an idempotency key would keep it",
			partition.ErrUnknown, key)
	}
	res.Value, res.LacksValue = again.Results[0].Value, false
	return nil
}

// commit resolves the intents of a committed attempt, and retries until all are gone (T10).
func (co *coordinator) commit(r *Receipt) error {
	steps := make([]*Step, len(co.prepared))
	for i, line := range co.prepared {
		steps[i] = resolveStep(co.cluster, Attempt{ID: r.Attempt}, co.req.Lines[line].Op.Key, true)
		steps[i].DecidedAt = r.DecidedAt
	}
	for len(steps) > 0 {
		co.cluster.Send(steps...)
		steps = slices.DeleteFunc(steps, func(s *Step) bool { return s.Err == nil })
		if len(steps) == 0 || RespondEarly.isEnabled() {
			break
		}
		if err := co.cluster.Retry(steps[0].Partition, co.stepFailed(steps[0]), partition.ErrUnknown); err != nil {
			return err
		}
	}
	return nil
}

// respond puts the results of a receipt into the order of the request's lines.
func (co *coordinator) respond(r *Receipt) Response {
	resp := Response{Committed: r.Committed, Results: make([]Result, len(co.req.Lines))}
	for i, line := range co.prepared {
		res := r.Prepared[i]
		if res.AwaitsCommit && r.DecidedAt != 0 {
			res.Expires = r.DecidedAt.After(co.req.Lines[line].Op.TTL)
		}
		res.AwaitsCommit = false
		resp.Results[line] = res
	}
	if resp.Results[co.anchor] = r.Anchor; !r.Committed {
		dropSuccesses(resp.Results)
	}
	if slices.ContainsFunc(resp.Results, func(r Result) bool { return r.Expires != 0 }) {
		now, _ := co.cluster.Now()
		now = cmp.Or(now, co.deadline) // without the clock, rather report too little time than too much
		for i := range resp.Results {
			if r := &resp.Results[i]; r.Expires != 0 {
				r.TTL = max(now.Until(r.Expires), 1)
			}
		}
	}
	return resp
}

// dropSuccesses clears the results of the lines that have not failed, in a transaction that takes no effect.
func dropSuccesses(results []Result) {
	for i := range results {
		if !results[i].Failed {
			results[i] = Result{}
		}
	}
}

func (co *coordinator) step(kind StepKind, line Line) *Step {
	return &Step{Kind: kind, Partition: co.cluster.PartitionOf(line.Op.Key), Attempt: co.attempt, Line: line, MaxBytes: co.maxBytes}
}

func resolveStep(c Sender, a Attempt, key []byte, commit bool) *Step {
	return &Step{Kind: Resolve, Partition: c.PartitionOf(key), Attempt: a, Line: Line{Op: partition.Op{Key: key}}, Commit: commit}
}

func abortStep(a Attempt) *Step { return &Step{Kind: Abort, Partition: a.Home, Attempt: a} }
