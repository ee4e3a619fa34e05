package lincheck

import (
	"fmt"

	"github.com/anishathalye/porcupine"
)

// A history is linearizable if its operations can be put in an order with two properties. (1) Operations that
// did not overlap keep their order. (2) The order explains every response, as if one register had executed one
// operation at a time. Porcupine searches for such an order. The search takes exponential time if many
// operations overlap, and faults make them overlap. For example, thirty clients wait for one frozen node, and
// sixty writes are lost with a killed node. Two facts reduce the search to milliseconds:
//
// Versions. The ETags of a key are versions that rise with each write. So an operation that observes version 7
// comes after all operations that observe a lower version, and the search need not try any other order. This
// holds for values whose write was acknowledged with its version. Other values may have been written to a
// standalone node, and arrive when that node joins. They may be older than a value that was already deleted.
//
// Operations of unknown outcome. They may take effect at any time after their call, or never, which is the
// same as at the end. Each of them doubles the number of orders. But:
//   - If its value was read, the operation took effect before that read returned. It is treated like an
//     operation with a response. All others are called open.
//   - Open operations with the same request are interchangeable, and form a class. Within it they go in the
//     order of their calls.
//   - An open operation that changes nothing can always go at the end. So can an open unconditional write, if
//     the next operation overwrites it.
//
// A value with a TTL may expire at any moment after its TTL has passed, and never before. Expiry is not an
// operation of its own, because there would be a thousand positions for it in the order. Instead, the value
// expires at the first response that is possible only without a value.

// event is an operation, annotated by prepare for the search.
type event struct {
	Input
	called, returned int64
	expiry           expiry // expiry of the value that the operation writes or renews

	versioned     bool // the operation observes an acknowledged version
	lowerVersions int  // number of operations that observe a lower version, which all come first

	// An operation is open if its outcome is unknown and no read saw its value. class groups interchangeable open
	// operations, and position orders them from 0. For other operations, class is notOpen.
	class, position int
	totalClosed     int // number of operations in the history whose outcome is known or whose value was read
}

const notOpen = -1

// searchState is the register after some prefix of an order, with counts of the operations in that prefix.
type searchState struct {
	register
	versioned  int    // operations that observe an acknowledged version
	closed     int    // operations whose outcome is known or whose value was read
	openCounts string // open operations of each class, one byte each; a string keeps the state comparable
	lastOpen   bool   // the last operation was open: its outcome is unknown, and no read saw its value
}

// model is the Porcupine model for the prepared history of one key.
var model = porcupine.Model{
	Init: func() any { return searchState{} },
	Step: func(s, in, out any) (bool, any) {
		from, e := s.(searchState), in.(event)
		if e.versioned && from.versioned < e.lowerVersions {
			return false, from
		}
		ok, to := from.register.step(e, out.(Output))
		if !ok {
			return false, from
		}
		return from.advance(e, to)
	},
	DescribeOperation: func(in, out any) string { return fmt.Sprintf("%+v -> %+v", in.(event).Input, out) },
	DescribeState:     func(s any) string { return fmt.Sprintf("%+v", s.(searchState).register) },
}

// advance returns the search state after event e, given the resulting register. It returns false to prune an order that
// is equivalent to another order in the search.
func (p searchState) advance(e event, to register) (bool, searchState) {
	after := p
	after.register = to
	after.lastOpen = e.class != notOpen
	if e.versioned {
		after.versioned++
	}

	atEnd := p.closed == e.totalClosed
	overwrites := e.Kind == Write || (e.Kind == Remove && e.class != notOpen)
	switch {
	case p.lastOpen && overwrites && !atEnd:
		return false, p
	case e.class == notOpen:
		after.closed++
		return true, after
	case to == p.register && !atEnd:
		return false, p
	}

	counts := []byte(p.openCounts)
	for len(counts) <= e.class {
		counts = append(counts, 0)
	}
	if int(counts[e.class]) != e.position {
		return false, p
	}

	counts[e.class]++
	after.openCounts = string(counts)
	return true, after
}
