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
	maxInflightBytes  = 256 << 20 // on this node
	maxPartitionBytes = 32 << 20  // in one partition; after a failure a copy may need all of it at once
	inflightOverhead  = 128       // what an operation counts for in addition to key and value
)

var (
	errPartitionFull = fmt.Errorf("%w: too many bytes of writes wait in the key's partition", partition.ErrUnavailable)
	errNodeFull      = fmt.Errorf("%w: too many bytes of writes wait at the primary", partition.ErrUnavailable)
)

// inflightOp is an operation that the core has accepted and will answer. It stays in waiters.open until then,
// even if its caller has given up, because the core holds the operation's bytes until then.
type inflightOp struct {
	ticket    replica.Ticket
	partition partition.ID
	bytes     int64
	write     bool
	caller    rpc.Caller

	finished   bool            // lockedCore.mu guards it
	done       *sync.WaitGroup // until there is an answer; the waiters of a batch share one
	resp       replica.Response
	onResponse func(replica.Response) // called with the answer, under lockedCore.mu, so it must not block; may be nil
}

// wait waits for the answer, or for the end of the wait (waiters.end).
func (w *inflightOp) wait() (replica.Response, error) {
	w.done.Wait()
	return w.resp, w.resp.Err
}

// finish ends the wait with an answer. Only the first one counts.
func (w *inflightOp) finish(resp replica.Response) {
	if !w.finished {
		w.finished, w.resp = true, resp
		w.done.Done()
		if w.onResponse != nil {
			w.onResponse(resp)
		}
	}
}

// inflightOps are the operations that wait for the core's answer. lockedCore.mu guards them.
type inflightOps struct {
	byTicket       map[replica.Ticket]*inflightOp
	bytes          int64   // sum of all in open; above maxInflightBytes only with a single operation
	partitionBytes []int64 // the same for each partition, with maxPartitionBytes
	lastTicket     replica.Ticket
}

// admit returns a waiter for an operation with so many bytes of key and value, or an error if there is no room
// for it.
func (ws *inflightOps) admit(caller rpc.Caller, p partition.ID, bytes int, write bool) (*inflightOp, error) {
	size := int64(bytes + inflightOverhead)
	switch {
	case ws.partitionBytes[p] > 0 && ws.partitionBytes[p]+size > maxPartitionBytes:
		return nil, errPartitionFull
	case ws.bytes > 0 && ws.bytes+size > maxInflightBytes:
		return nil, errNodeFull
	}
	ws.lastTicket++
	return &inflightOp{ticket: ws.lastTicket, partition: p, bytes: size, write: write, caller: caller}, nil
}

// add registers w for the answer to its ticket.
func (ws *inflightOps) add(w *inflightOp, done *sync.WaitGroup) {
	w.done = done
	done.Add(1)
	ws.byTicket[w.ticket] = w
	ws.bytes += w.bytes
	ws.partitionBytes[w.partition] += w.bytes
}

// complete passes an answer to its waiter.
func (ws *inflightOps) complete(resp replica.Response) {
	w := ws.byTicket[resp.Ticket]
	if w == nil {
		return
	}
	delete(ws.byTicket, resp.Ticket)
	ws.bytes -= w.bytes
	ws.partitionBytes[w.partition] -= w.bytes
	w.finish(resp)
}

// abandonWaits ends the wait of the operations for which shouldAbandon returns true. It is called once a tick. A timer
// for each write would take 2 % of the write's CPU.
func (c *lockedCore) abandonWaits(shouldAbandon func(*inflightOp) bool) {
	c.mu.Lock()
	waiting := slices.Collect(maps.Values(c.inflight.byTicket))
	c.mu.Unlock()
	for _, w := range waiting {
		if !shouldAbandon(w) {
			continue
		}
		err := fmt.Errorf("%w: a write of the key is under way", partition.ErrUnavailable)
		if w.write {
			err = fmt.Errorf("%w: not all replicas have stored the write yet", partition.ErrUnknown)
		}
		c.mu.Lock()
		w.finish(replica.Response{Err: err})
		c.mu.Unlock()
	}
}
