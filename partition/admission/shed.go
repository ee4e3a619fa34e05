package admission

import "time"

// scheduleSampleLocked schedules the next call to sample, if requests are queued.
func (b *Budget) scheduleSampleLocked() {
	if len(b.queue) > 0 && !b.isSampling {
		b.isSampling = true
		time.AfterFunc(sampleInterval, b.sample)
	}
}

// sample checks which holders are blocked on their clients, and then sheds waiters if necessary. Sampling avoids
// reading the clock twice for every read and write on a connection.
func (b *Budget) sample() {
	b.mu.Lock()
	defer b.mu.Unlock()
	for h := b.oldest; h != nil; h = h.newer {
		h.sampleClient()
	}
	b.shedLocked()
	b.isSampling = false
	b.scheduleSampleLocked()
}

// sampleClient counts the consecutive samples in which the request's client has stalled. It checks the bytes
// transferred as well as whether the request is blocked, because a healthy transfer also spends nearly all its time
// blocked in reads or writes.
func (h *Hold) sampleClient() {
	if h.conn == nil || !h.conn.WaitsForClient() {
		h.stalledSamples = 0
		return
	}

	moved := h.conn.BytesMoved()
	if h.stalledSamples == 0 || moved-h.movedBefore >= minProgress {
		h.stalledSamples = 0
		h.movedBefore = moved
	}
	h.stalledSamples++
}

func (b *Budget) shed() {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.shedLocked()
}

// shedLocked frees capacity once the head of the queue has waited for starvedAfter. It interrupts the newest waiters
// (requests that hold units but are blocked), so that the remaining waiters hold at most half of the capacity. Each
// interrupted request ends as if it had timed out, and releases its own units. The oldest waiter is never shed, however
// much it holds.
func (b *Budget) shedLocked() {
	if len(b.queue) == 0 || time.Since(b.queue[0].since) < starvedAfter {
		return
	}

	var oldestWaiter Conn
	kept := 0
	for h := b.oldest; h != nil; h = h.newer {
		if !h.isWaiting() {
			continue
		}

		if oldestWaiter == nil {
			oldestWaiter = h.conn
		}
		if h.conn == oldestWaiter || kept+h.units <= b.capacity/2 {
			kept += h.units
			continue
		}

		if !h.wasShed {
			h.wasShed = true
			b.rejected++
		}
		h.conn.Admission().interruptWaits()
		if h.isSlow() {
			h.conn.Interrupt()
		}
	}
}

func (h *Hold) isWaiting() bool {
	return h.isSlow() || (h.conn != nil && h.conn.Admission().isWaiting())
}

func (h *Hold) isSlow() bool { return h.stalledSamples >= slowSamples }
