package lincheck

import (
	"cmp"
	"fmt"
	"math"
	"slices"
	"strconv"
	"strings"
	"time"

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

// register is the state of one key. Every value is written once, except the sums of a counter. So if an ETag
// is unknown, because the answer to the write was lost, the first answer that shows the value has it.
type register struct {
	found      bool
	value, tag string // tag is "" if it is not known
	life       life   // of the value
	// past is the earliest time at which the last value vanished. Later operations in the order have not
	// ended before this time.
	past int64
}

// life is when a value may end, and when it has certainly ended. Values without a TTL live for ever.
type life struct{ mayEnd, ends int64 }

var forever = life{math.MaxInt64, math.MaxInt64}

// step reports whether the register may give that answer, and returns its state after the operation.
func (r register) step(e event, out Output) (bool, register) {
	if e.returned < r.past {
		return false, r
	}
	if r.found && (e.called > r.life.ends || e.returned >= r.life.mayEnd && needsNone(e.Kind, out)) {
		r = register{past: max(r.past, r.life.mayEnd)}
	}
	none, written := register{past: r.past}, register{true, e.Value, out.Tag, e.life, r.past}
	switch e.Kind {
	case Read:
		if !out.Found {
			return !r.found, r
		}
		if out.Tag == e.Tag { // the key still has that version, so the answer has no value
			return r.mayHave(out.Tag), r.withTag(out.Tag)
		}
		return r.shows(out.Value, out.Tag), r.withTag(out.Tag)
	case Write:
		return true, written
	case Add:
		number, _ := strconv.ParseInt(r.value, 10, 64) // 0 if there is none
		sum := strconv.FormatInt(number+e.By, 10)
		return out.Unknown || out.Value == sum, register{true, sum, out.Tag, forever, r.past}
	case Remove:
		return out.Unknown || out.Found == r.found, none
	case Create:
		return r.stepIf(!r.found, r.found, out, written)
	case Replace:
		return r.stepIf(r.mayHave(e.Tag), r.mayLack(e.Tag), out, written)
	case RemoveMatch:
		return r.stepIf(r.mayHave(e.Tag), r.mayLack(e.Tag), out, none)
	case Renew:
		renewed := r.withTag(cmp.Or(out.Tag, r.tag))
		renewed.life = e.life
		mayHold := r.found && (e.Tag == "" || r.mayHave(e.Tag)) && (out.Unknown || r.mayHave(out.Tag))
		return r.stepIf(mayHold, !r.found || e.Tag != "" && r.mayLack(e.Tag), out, renewed)
	}
	panic(fmt.Sprintf("operation of no kind: %+v", e))
}

// needsNone reports whether an answer means that the key had no value when the operation took effect. A
// Create of unknown outcome can have an effect only then.
func needsNone(kind Kind, out Output) bool {
	switch kind {
	case Read, Remove:
		return !out.Unknown && !out.Found
	case Write:
		return false
	case Create:
		return !out.Refused
	}
	return out.Refused && out.Tag == ""
}

// stepIf steps to next if the condition holds. If the register's tag is not known, the condition may hold or
// fail. An operation of unknown outcome takes effect if it can. If it had no effect in reality, it has a
// position at the end of the history.
func (r register) stepIf(mayHold, mayFail bool, out Output, next register) (bool, register) {
	switch {
	case out.Unknown && mayHold:
		return true, next
	case out.Unknown:
		return true, r
	case !out.Refused:
		return mayHold, next
	case !r.found:
		return mayFail && out.Tag == "", r
	}
	return mayFail && r.shows(r.value, out.Tag), r.withTag(out.Tag)
}

func (r register) withTag(tag string) register {
	r.tag = tag
	return r
}

func (r register) shows(value, tag string) bool {
	return r.found && r.value == value && (r.tag == tag || r.tag == "")
}

func (r register) mayHave(tag string) bool { return r.found && (r.tag == tag || r.tag == "") }

func (r register) mayLack(tag string) bool { return !r.found || r.tag != tag || r.tag == "" }

// event is an operation in the form that the model needs.
type event struct {
	Input
	called, returned int64
	life             life // life of the value that it writes or renews

	versioned bool // it names a version
	lower     int  // number of operations that name a lower version, which all come first

	// For open operations, the class of equal ones, and its position in the class, from 0; otherwise notOpen.
	class, turn int
	closed      int // number of operations in the history that are not open
}

const notOpen = -1

// progress is the state of the search. It has the register, and counts the operations that are in order so
// far.
type progress struct {
	register
	versioned int    // operations that name a version
	closed    int    // operations that are not open
	turns     string // open operations of each class, one byte each
	lastOpen  bool   // the last operation was an open one
}

// model is the model with which porcupine checks the prepared history of one key.
var model = porcupine.Model{
	Init: func() any { return progress{} },
	Step: func(s, in, out any) (bool, any) {
		from, e := s.(progress), in.(event)
		if e.versioned && from.versioned < e.lower {
			return false, from
		}
		ok, to := from.register.step(e, out.(Output))
		if !ok {
			return false, from
		}
		return from.advance(e, to)
	},
	DescribeOperation: func(in, out any) string { return fmt.Sprintf("%+v -> %+v", in.(event).Input, out) },
	DescribeState:     func(s any) string { return fmt.Sprintf("%+v", s.(progress).register) },
}

// advance returns the progress after an event, with the register in its new state. It returns false if the
// search need not try this order, because it tries another one that is as good.
func (p progress) advance(e event, to register) (bool, progress) {
	after := p
	after.register, after.lastOpen = to, e.class != notOpen
	if e.versioned {
		after.versioned++
	}
	atEnd := p.closed == e.closed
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
	counts := []byte(p.turns)
	for len(counts) <= e.class {
		counts = append(counts, 0)
	}
	if int(counts[e.class]) != e.turn {
		return false, p
	}
	counts[e.class]++
	after.turns = string(counts)
	return true, after
}

// prepare returns the operations of one key in the form that the model needs.
func prepare(history []porcupine.Operation, lifeOf func(*porcupine.Operation) life) ([]porcupine.Operation, error) {
	events, err := rank(history, lifeOf)
	if err == nil {
		sortOutOpen(events)
	}
	return events, err
}

// rank finds the operations that name a version, and counts for each how many name a lower one.
func rank(history []porcupine.Operation, lifeOf func(*porcupine.Operation) life) ([]porcupine.Operation, error) {
	told := make(map[string]bool) // tags that the writer got in its answer
	for _, op := range history {
		in, out := op.Input.(Input), op.Output.(Output)
		if (in.Kind.Unconditional() == Write || in.Kind == Add) && !out.Unknown && !out.Refused && out.Tag != "" {
			told[out.Tag] = true
		}
	}
	events := slices.Clone(history)
	versions := make([]uint64, 0, len(events))
	of := make([]uint64, len(events))
	for i, op := range history {
		in := op.Input.(Input)
		tag := tagNamed(in, op.Output.(Output))
		if told[tag] {
			version, err := strconv.ParseUint(strings.Trim(tag, `"`), 10, 64)
			if err != nil {
				return nil, fmt.Errorf("operation %+v: the ETag is no version: %w", op, err)
			}
			of[i], versions = version, append(versions, version)
		}
		events[i].Input = event{
			Input: in, called: op.Call, returned: op.Return, life: lifeOf(&op),
			versioned: told[tag], class: notOpen, closed: len(events),
		}
	}
	slices.Sort(versions)
	for i := range events {
		if e := events[i].Input.(event); e.versioned {
			e.lower, _ = slices.BinarySearch(versions, of[i])
			events[i].Input = e
		}
	}
	return events, nil
}

// of returns the life of the value that an operation writes or renews, if nodes know the time.
func (lifetime Lifetime) of(op *porcupine.Operation) life {
	ttl := op.Input.(Input).TTL
	if ttl == 0 {
		return forever
	}
	least, most := lifetime(ttl)
	l := life{op.Call + int64(least), math.MaxInt64}
	if !op.Output.(Output).Unknown {
		l.ends = op.Return + int64(most)
	}
	return l
}

// tagNamed returns the tag of the value that an operation left, saw or removed. It returns "" if there is
// none, or if it is not known.
func tagNamed(in Input, out Output) string {
	switch {
	case out.Unknown:
		return ""
	case in.Kind == RemoveMatch && !out.Refused:
		return in.Tag
	}
	return out.Tag
}

// unread is the value of all open writes. No operation has read their values, so they may be the same.
const unread = "(never read)"

// sortOutOpen finds the open operations, and sets the class and turn of each.
func sortOutOpen(events []porcupine.Operation) {
	read := firstReads(events)
	var open []int
	for i, op := range events {
		e := op.Input.(event)
		if !op.Output.(Output).Unknown {
			continue
		}
		writes := e.Kind.Unconditional() == Write
		if until, seen := read[e.Value]; writes && seen {
			e.returned = max(op.Call, until)
			events[i].Return, events[i].Input = e.returned, e
			continue
		}
		if writes {
			e.Value = unread
			events[i].Input = e
		}
		open = append(open, i)
	}
	slices.SortStableFunc(open, func(a, b int) int { return cmp.Compare(events[a].Call, events[b].Call) })
	type likeness struct {
		kind  Kind
		tag   string
		by    int64
		ttl   time.Duration
		group int // a class has 255 operations at most, so that a byte counts them
	}
	classes, sizes := make(map[likeness]int), make(map[likeness]int)
	for _, i := range open {
		e := events[i].Input.(event)
		which := likeness{kind: e.Kind, tag: e.Tag, by: e.By, ttl: e.TTL}
		size := sizes[which]
		sizes[which]++
		which.group, e.turn = size/math.MaxUint8, size%math.MaxUint8
		if _, known := classes[which]; !known {
			classes[which] = len(classes)
		}
		e.class = classes[which]
		events[i].Input = e
	}
	for i := range events {
		e := events[i].Input.(event)
		e.closed = len(events) - len(open)
		events[i].Input = e
	}
}

// firstReads returns when the first read of each value returned.
func firstReads(events []porcupine.Operation) map[string]int64 {
	first := make(map[string]int64)
	for _, op := range events {
		out := op.Output.(Output)
		if e := op.Input.(event); e.Kind != Read || !out.Found || out.Tag == e.Tag {
			continue
		}
		if at, known := first[out.Value]; !known || op.Return < at {
			first[out.Value] = op.Return
		}
	}
	return first
}
