package lincheck

import (
	"cmp"
	"fmt"
	"strconv"
)

// register is the state of one key. Every value is written once, except the sums of a counter. So if an ETag is
// unknown because the response to the write was lost, the first response that shows the value supplies it.
type register struct {
	found      bool
	value, tag string // tag is "" if it is not known
	expiry     expiry
	// expiredAt is the earliest time at which the last value can have expired. No operation later in the order
	// may have returned before it.
	expiredAt int64
}

// step reports whether the register can give that response, and returns its state after the operation.
func (r register) step(e event, out Output) (bool, register) {
	if e.returned < r.expiredAt {
		return false, r
	}

	mustHaveExpired := e.called > r.expiry.latest
	mayHaveExpired := e.returned >= r.expiry.earliest
	if r.found && (mustHaveExpired || (mayHaveExpired && impliesAbsent(e.Kind, out))) {
		r = register{expiredAt: max(r.expiredAt, r.expiry.earliest)}
	}

	none := register{expiredAt: r.expiredAt}
	written := register{true, e.Value, out.Tag, e.expiry, r.expiredAt}
	switch e.Kind {
	case Read:
		if !out.Found {
			return !r.found, r
		}
		if out.Tag == e.Tag { // not modified, so the response has no value
			return r.mayMatch(out.Tag), r.withTag(out.Tag)
		}
		return r.matches(out.Value, out.Tag), r.withTag(out.Tag)
	case Write:
		return true, written
	case Add:
		number, _ := strconv.ParseInt(r.value, 10, 64) // a missing value counts as 0
		sum := strconv.FormatInt(number+e.By, 10)
		return out.Unknown || out.Value == sum, register{true, sum, out.Tag, never, r.expiredAt}
	case Remove:
		return out.Unknown || out.Found == r.found, none
	case Create:
		return r.stepIf(!r.found, r.found, out, written)
	case Replace:
		return r.stepIf(r.mayMatch(e.Tag), r.mayMismatch(e.Tag), out, written)
	case RemoveMatch:
		return r.stepIf(r.mayMatch(e.Tag), r.mayMismatch(e.Tag), out, none)
	case Renew:
		renewed := r.withTag(cmp.Or(out.Tag, r.tag))
		renewed.expiry = e.expiry
		mayHold := r.found && (e.Tag == "" || r.mayMatch(e.Tag)) && (out.Unknown || r.mayMatch(out.Tag))
		mayFail := !r.found || (e.Tag != "" && r.mayMismatch(e.Tag))
		return r.stepIf(mayHold, mayFail, out, renewed)
	}
	panic(fmt.Sprintf("operation of no kind: %+v", e))
}

// impliesAbsent reports whether a response means that the key had no value when the operation took effect. A
// Create of unknown outcome can have an effect only then.
func impliesAbsent(kind Kind, out Output) bool {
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

// stepIf applies a conditional operation, moving to next if the condition holds. If the register's tag is unknown, both
// mayHold and mayFail can be true. An operation with an unknown outcome takes effect whenever it can; if it really had
// no effect, the search can place it at the end of the history.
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
	return mayFail && r.matches(r.value, out.Tag), r.withTag(out.Tag)
}

func (r register) withTag(tag string) register {
	r.tag = tag
	return r
}

func (r register) matches(value, tag string) bool {
	return r.found && r.value == value && (r.tag == tag || r.tag == "")
}

func (r register) mayMatch(tag string) bool { return r.found && (r.tag == tag || r.tag == "") }

func (r register) mayMismatch(tag string) bool { return !r.found || r.tag != tag || r.tag == "" }
