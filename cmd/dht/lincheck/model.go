package lincheck

import (
	"fmt"

	"github.com/anishathalye/porcupine"
)

// A history is linearizable if its operations can be put in an order with two properties. (1) Operations that
// did not overlap keep their order. (2) The order explains every answer, as if one register had carried out
// one operation at a time. porcupine searches for such an order. The search takes exponential time if many
// operations overlap, and faults make them overlap. For example, thirty clients wait for one frozen node, and
// sixty writes are lost with a killed node. Two facts reduce the search to milliseconds:
//
// Versions. The ETags of a key are versions that rise with each write. So an operation that names version 7
// comes after all operations that name a lower version, and the search need not try any other order. This is
// true for values whose writer got the version in its answer. Other values may have been written to a
// standalone node, and arrive when that node joins. They may be older than a value that a delete has removed
// before.
//
// Operations of unknown outcome. They may take effect at any time after their call, or never, which is the
// same as at the end. Each of them doubles the number of orders. But:
//   - If its value was read, the operation took effect before that read returned. It is treated like an
//     operation with an answer. All others are called open.
//   - Open operations with the same request cannot be distinguished. The one that was called first goes
//     first.
//   - An open operation that changes nothing can always go at the end. So can an open write without a
//     condition, if the next operation removes its effect.
//
// A value with a TTL may vanish at any moment after its time is over, and never before. This is not an
// operation of its own, because there would be a thousand positions for it in the order. Instead, the value
// vanishes at the first answer that is possible only without a value.

// event is an operation in the form that the model needs.
type event struct {
	Input
	called, returned int64
	expiry           expiry // life of the value that it writes or renews

	versioned     bool // it names a version
	lowerVersions int  // number of operations that name a lower version, which all come first

	// For open operations, the class of equal ones, and its position in the class, from 0; otherwise notOpen.
	class, position int
	totalClosed     int // number of operations in the history that are not open
}

const notOpen = -1

// searchState is the state of the search. It has the register, and counts the operations that are in order so
// far.
type searchState struct {
	register
	versioned  int    // operations that name a version
	closed     int    // operations that are not open
	openCounts string // open operations of each class, one byte each
	lastOpen   bool   // the last operation was an open one
}

// model is the model with which porcupine checks the prepared history of one key.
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

// advance returns the progress after an event, with the register in its new state. It returns false if the
// search need not try this order, because it tries another one that is as good.
func (p searchState) advance(e event, to register) (bool, searchState) {
	after := p
	after.register, after.lastOpen = to, e.class != notOpen
	if e.versioned {
		after.versioned++
	}
	atEnd := p.closed == e.totalClosed
	overwrites := e.Kind == Write || e.Kind == Remove && e.class != notOpen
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
