package host

import (
	"fmt"
	"maps"
	"slices"
	"sync"

	"pipelinedht/partition"
	"pipelinedht/partition/replica"
	"pipelinedht/partition/rpc"
)

// Limits for operations that wait for the answer of the core (replica.Node), in bytes of keys and values.
// Above them an operation is refused with partition.ErrUnavailable, and its router tries again. One operation
// is always accepted, however large it is.
const (
	maxWaitingBytes   = 256 << 20 // on this node
	maxPartitionBytes = 32 << 20  // in one partition; after a failure a copy may need all of it at once
	waitingBytes      = 128       // what an operation counts for in addition to key and value
)

var (
	errPartitionFull = fmt.Errorf("%w: too many bytes of writes wait in the key's partition", partition.ErrUnavailable)
	errNodeFull      = fmt.Errorf("%w: too many bytes of writes wait at the primary", partition.ErrUnavailable)
)

// waiter is an operation that the core has accepted and will answer. It stays in waiters.open until then,
// even if its caller has given up, because the core holds the operation's bytes until then.
type waiter struct {
	ticket replica.Ticket
	in     partition.ID
	bytes  int64
	write  bool
	by     rpc.Caller

	answered bool            // lockedCore.mu guards it
	done     *sync.WaitGroup // until there is an answer; the waiters of a batch share one
	answer   replica.Response
	then     func(replica.Response) // called with the answer, under lockedCore.mu, so it must not block; may be nil
}

// wait waits for the answer, or for the end of the wait (waiters.end).
func (w *waiter) wait() (replica.Response, error) {
	w.done.Wait()
	return w.answer, w.answer.Err
}

// end ends the wait with an answer. Only the first one counts.
func (w *waiter) end(a replica.Response) {
	if !w.answered {
		w.answered, w.answer = true, a
		w.done.Done()
		if w.then != nil {
			w.then(a)
		}
	}
}

// waiters are the operations that wait for the core's answer. lockedCore.mu guards them.
type waiters struct {
	open        map[replica.Ticket]*waiter
	bytes       int64   // sum of all in open; above maxWaitingBytes only with a single operation
	inPartition []int64 // the same for each partition, with maxPartitionBytes
	lastTicket  replica.Ticket
}

// next returns a waiter for an operation with so many bytes of key and value, or an error if there is no room
// for it.
func (ws *waiters) next(by rpc.Caller, p partition.ID, bytes int, write bool) (*waiter, error) {
	size := int64(bytes + waitingBytes)
	switch {
	case ws.inPartition[p] > 0 && ws.inPartition[p]+size > maxPartitionBytes:
		return nil, errPartitionFull
	case ws.bytes > 0 && ws.bytes+size > maxWaitingBytes:
		return nil, errNodeFull
	}
	ws.lastTicket++
	return &waiter{ticket: ws.lastTicket, in: p, bytes: size, write: write, by: by}, nil
}

// add registers w for the answer to its ticket.
func (ws *waiters) add(w *waiter, done *sync.WaitGroup) {
	w.done = done
	done.Add(1)
	ws.open[w.ticket] = w
	ws.bytes += w.bytes
	ws.inPartition[w.in] += w.bytes
}

// answer passes an answer to its waiter.
func (ws *waiters) answer(a replica.Response) {
	w := ws.open[a.Ticket]
	if w == nil {
		return
	}
	delete(ws.open, a.Ticket)
	ws.bytes -= w.bytes
	ws.inPartition[w.in] -= w.bytes
	w.end(a)
}

// endWaits ends the wait of the operations for which isOver returns true. It is called once a tick. A timer
// for each write would take 2 % of the write's CPU.
func (c *lockedCore) endWaits(isOver func(*waiter) bool) {
	c.mu.Lock()
	waiting := slices.Collect(maps.Values(c.waiters.open))
	c.mu.Unlock()
	for _, w := range waiting {
		if !isOver(w) {
			continue
		}
		err := fmt.Errorf("%w: a write of the key is under way", partition.ErrUnavailable)
		if w.write {
			err = fmt.Errorf("%w: not all replicas have stored the write yet", partition.ErrUnknown)
		}
		c.mu.Lock()
		w.end(replica.Response{Err: err})
		c.mu.Unlock()
	}
}
