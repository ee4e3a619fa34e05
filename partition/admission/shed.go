package admission

import "time"

// scheduleSampleLocked keeps the samples going for as long as there is a queue.
func (b *Budget) scheduleSampleLocked() {
	if len(b.queue) > 0 && !b.isSampling {
		b.isSampling = true
		time.AfterFunc(sampleInterval, b.sample)
	}
}

// sample notes which holders wait for their clients, and sheds waiters. Sampling spares each read and write of a
// connection two readings of the clock.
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

// sampleClient counts for how long a request has waited for its client without progress. Being blocked is not enough:
// a steady transfer also spends nearly all its time in reads or writes.
func (h *Hold) sampleClient() {
	if h.conn == nil || !h.conn.WaitsForClient() {
		h.slowFor = 0
		return
	}

	moved := h.conn.BytesMoved()
	if h.slowFor == 0 || moved-h.movedBefore >= minProgress {
		h.slowFor = 0
		h.movedBefore = moved
	}
	h.slowFor++
}

func (b *Budget) shed() {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.shedLocked()
}

// shedLocked is the rule of the package comment. It only interrupts the waits: each request then ends as after a
// timeout, and releases what it holds. The oldest waiter is never shed, however much it holds.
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

		h.conn.Admission().interruptWaits()
		if h.isSlow() {
			h.conn.Interrupt()
		}
	}
}

func (h *Hold) isWaiting() bool {
	return h.isSlow() || (h.conn != nil && h.conn.Admission().isWaiting())
}

func (h *Hold) isSlow() bool { return h.slowFor >= slowSamples }
