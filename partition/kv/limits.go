package kv

import (
	"cmp"
	"context"
	"time"

	"pipelinedht/partition/admission"
)

// Admission control. A node must serve well-behaved clients even if many others ask for too much, so everything
// that clients can use up has a limit. A request queues for up to admission.Timeout. A refusal is
// partition.ErrUnavailable, and comes before anything has taken effect. Each limit with a queue is an admission.Budget,
// so requests that wait cannot fill it.
//
//	requests          Limits.Requests      one more waits
//	transactions      a quarter of these   one more waits; they may wait for each other's locks, so they must not take all
//	large values      Limits.LargeBytes    one more waits
//	long polls        Limits.Waiting       one more is refused at once
//	watches           Limits.LargeBytes    one more is refused at once
//	pages, counts     maxPages, maxCounts  one more waits
//	sums of sizes     maxSizings           one more waits
//	large scans       maxLargeScans        one more gets small pages; a snapshot waits
//
// Small values need no limit of their own, because each connection holds at most one.

// Limits bounds what the clients of a node can use up. Zero means the default. Users choose ValueBytes. The node
// derives the others from the resources that its process may use.
type Limits struct {
	// ValueBytes is the size of the largest value. The default is 16 MiB.
	ValueBytes int

	// Connections is how many clients may be connected. The default is 4,096, and each takes about 64 KiB.
	// Connections from other nodes do not count. The protocol's server enforces this one.
	Connections int

	// Requests is how many requests the Table may have in flight. The default is 512. More would be dangerous,
	// because Go schedules goroutines in turn: heartbeats to other nodes would queue behind all runnable requests,
	// and a node that is silent for 1 s is suspected. Far fewer are not enough: only half of them are sure to
	// outlast a failover.
	Requests int

	// Waiting is how many long polls there may be. The default is 32,768, and fewer if they hold large values.
	// Their connections do not count towards Connections.
	Waiting int

	// LargeBytes is the memory for values above 64 KiB that are being received or sent. The default is 256 MiB.
	// One value always fits.
	LargeBytes int

	// ReaderPause is how long the client of a watch may leave data unread. The default is 30 s.
	ReaderPause time.Duration
}

// WithDefaults returns l with zero fields replaced by their defaults.
func (l Limits) WithDefaults() Limits {
	l.ValueBytes = cmp.Or(l.ValueBytes, 16<<20)
	l.Connections = cmp.Or(l.Connections, 4096)
	l.Requests = cmp.Or(l.Requests, 512)
	l.Waiting = cmp.Or(l.Waiting, 32<<10)
	l.LargeBytes = max(cmp.Or(l.LargeBytes, 256<<20), l.ValueBytes)
	l.ReaderPause = cmp.Or(l.ReaderPause, 30*time.Second)
	return l
}

// SmallValue is the size up to which a value does not count towards Limits.LargeBytes.
const SmallValue = 64 << 10

// ErrBusy refuses a request that has queued for admission.Timeout.
var ErrBusy = admission.ErrBusy

// admitStream admits one step of a batch, scan or watch. A stream that has not started is refused like any
// other request. One that has started waits without a timeout, because its client would lose the work so far.
func admitStream(ctx context.Context, budget *admission.Budget, n int, started bool) (*admission.Hold, error) {
	if started {
		return budget.Acquire(ctx, n)
	}
	return budget.Admit(ctx, n)
}

// Reservation is a share of Limits.LargeBytes. It is not safe for concurrent use. The zero value can only be
// released.
type Reservation struct {
	memory *admission.Budget
	holds  []*admission.Hold
	bytes  int
}

// NewReservation returns an empty Reservation. A protocol grows it before it buffers more than SmallValue bytes
// for one client.
func (s *Service) NewReservation() Reservation { return Reservation{memory: s.memory} }

// Grow adds n bytes, or returns ErrBusy.
func (r *Reservation) Grow(ctx context.Context, n int) error {
	hold, err := r.memory.Admit(ctx, n)
	if err != nil {
		return err
	}
	r.holds = append(r.holds, hold)
	r.bytes += n
	return nil
}

// Bytes returns the size of the Reservation.
func (r *Reservation) Bytes() int { return r.bytes }

// Release gives all bytes back. The Reservation can grow again afterwards.
func (r *Reservation) Release() {
	for _, hold := range r.holds {
		hold.Release()
	}
	r.holds = nil
	r.bytes = 0
}
