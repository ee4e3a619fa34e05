package lincheck

import (
	"cmp"
	"fmt"
	"strconv"
)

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
