package txn

import (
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
	// Look is Send for looks, which are all first or all second.
	Look(looks []Look)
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
	finals := []error{partition.ErrUnknown, partition.ErrNoSpace, errTooLate, ErrStale, ErrIdempotencyKeyReused, ErrReadTooLarge, ErrNoReceipt}
	for _, final := range finals {
		if errors.Is(err, final) {
			return true
		}
	}
	return false
}

// coordinator is the state of one request. The line with the lowest key is its anchor, whose primary decides. A position
// is an index into prepared, results and held. T5 and T7 are rules in doc.go.
type coordinator struct {
	cluster Cluster
	req     *Request

	// prepared has the indexes of all lines but the anchor, in lock order: by descending key. The lowest key comes
	// last, so a write of K that checks K.lock needs no intent for its value, which may be large.
	prepared []int
	anchor   int          // index of the line with the lowest key
	home     partition.ID // the anchor's partition
	maxBytes int          // see Step.MaxBytes

	// name and fingerprint identify the request's receipt: see identity.go.
	// Invariant: during an attempt, fingerprint is 0 if and only if the request has no idempotency key.
	name        Name
	fingerprint uint64
	level       partition.Level // the feature level for which they were computed

	// deadline is 0 before the first attempt.
	// Invariant: all attempts have the same one (T5).
	deadline partition.Time
	// failedAt is the partition of the last step that failed, for which a retry waits.
	failedAt partition.ID

	// The other fields are of the current attempt.
	attempt Attempt
	// results has what each line's last Prepare has returned.
	// Invariant: len(results) == len(held) == len(prepared).
	results []Result
	// held marks the keys that may have an intent which the coordinator has not tried to release.
	// Invariant: while a Prepare waits at some position, no later position is held (T7).
	held []bool
}

func newCoordinator(c Cluster, req *Request) *coordinator {
	order := lockOrder(req.Lines)
	last := len(order) - 1
	co := &coordinator{cluster: c, req: req, prepared: order[:last], anchor: order[last]}
	co.home = c.PartitionOf(co.keyOf(co.anchor))
	co.failedAt = co.home
	if slices.ContainsFunc(req.Lines, func(l Line) bool { return l.Get }) {
		co.maxBytes = MaxValueBytes
	}
	return co
}

// try makes one attempt. Its error wraps partition.ErrUnknown only if the request may have been committed.
func (co *coordinator) try() (Response, error) {
	if err := co.begin(); err != nil {
		return Response{}, err
	}
	defer co.cluster.End(co.attempt.ID)

	if co.mayReadUnlocked() {
		if resp, ok, err := co.readUnlocked(); ok || err != nil {
			return resp, err
		}
	}

	receipt, err := co.reachDecision()
	if errors.Is(err, partition.ErrUnknown) {
		return Response{}, err // the intents may be committed, so they stay until their primaries finish them
	}
	if err != nil {
		co.releaseAll()
		return Response{}, err
	}
	return co.finish(&receipt)
}

// begin starts an attempt. The first one also sets the request's deadline.
func (co *coordinator) begin() error {
	if co.deadline == 0 {
		now, err := co.cluster.Now()
		if err != nil {
			return err
		}
		co.deadline = now.After(Timeout)

		// If this node is paused for long, the receipt of an earlier send may expire, and the request would be applied
		// twice. The deadline guards against a pause from now on, and this check against one since the request arrived.
		isStale := co.hasIdempotencyKey() && co.req.Arrival != nil && co.req.Arrival.IsStale()
		if isStale {
			return ErrStale
		}
	}

	if err := co.identify(); err != nil {
		return err
	}

	co.attempt = co.cluster.Begin(co.home)
	co.attempt.Deadline = co.deadline
	if co.hasIdempotencyKey() {
		co.attempt.Receipt = co.name
	} else {
		co.attempt.Receipt = anonymousName(co.attempt.ID)
	}
	return nil
}

// reachDecision locks the keys (prepare.go), and has the attempt decided (commit.go). It returns the request's receipt,
// which is of this attempt, or of an earlier send with the same idempotency key.
func (co *coordinator) reachDecision() (Receipt, error) {
	co.results = make([]Result, len(co.prepared))
	co.held = make([]bool, len(co.prepared))
	if co.req.Stage == Arrived {
		return co.earlierReceiptOr(ErrNoReceipt)
	}

	err := co.prepare()
	if co.hasFailedLine() {
		return co.refuse()
	}
	if err == nil {
		return co.decide(co.commitStep())
	}

	// This attempt cannot commit. But with an idempotency key, the cause may be the effect of an earlier send, whose
	// response then counts. Only the anchor's primary knows.
	co.releaseAll()
	if isFinal(err) && co.hasIdempotencyKey() {
		return co.earlierReceiptOr(err)
	}
	return Receipt{}, err
}

// finish executes the decision of a receipt, and returns the response (response.go).
func (co *coordinator) finish(r *Receipt) (Response, error) {
	isRepeat := r.Attempt != co.attempt.ID
	if isRepeat || !r.Committed {
		co.releaseAll()
	}

	if isRepeat {
		isSameRequest := r.Fingerprint == co.fingerprint && len(r.Prepared) == len(co.prepared)
		if !isSameRequest {
			return Response{}, co.reuseError(r)
		}
	} else {
		r.Prepared = co.results
	}

	if r.Committed {
		if err := co.commitIntents(r); err != nil {
			return Response{}, err
		}
	}

	if r.Anchor.LacksValue {
		if err := co.readAnchorAgain(&r.Anchor); err != nil {
			return Response{}, err
		}
	}
	return Response{Committed: r.Committed, Repeated: isRepeat, Results: co.resultsByLine(r)}, nil
}

func (co *coordinator) hasIdempotencyKey() bool { return co.req.IdempotencyKey != "" }

// onlyReads reports whether the request leaves nothing behind: no write, and no receipt.
func (co *coordinator) onlyReads() bool {
	return !co.hasIdempotencyKey() && !slices.ContainsFunc(co.req.Lines, func(l Line) bool { return l.Writes() })
}

func (co *coordinator) keyOf(line int) []byte { return co.req.Lines[line].Op.Key }

// step returns a step of the current attempt.
func (co *coordinator) step(kind StepKind, line Line) *Step {
	return &Step{Kind: kind, Partition: co.cluster.PartitionOf(line.Op.Key), Attempt: co.attempt, Line: line, MaxBytes: co.maxBytes}
}

func (co *coordinator) stepFailed(s *Step) error { return co.failedIn(s.Partition, s.Err) }

// failedIn records where a step or a look has failed, and returns the attempt's error. That is never
// partition.ErrUnknown: only a Decide can make the outcome of a request unknown.
func (co *coordinator) failedIn(p partition.ID, err error) error {
	co.failedAt = p
	if errors.Is(err, partition.ErrUnknown) {
		return fmt.Errorf("%w: partition %d does not respond", partition.ErrUnavailable, p)
	}
	return err
}
