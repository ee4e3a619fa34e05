package txn

import (
	"slices"
	"strings"

	"pipelinedht/partition"
)

// The name of a receipt
//
// The IETF's draft puts an idempotency key in quotes. From partition.ReceiptLevel on they are no part of the name, so a
// quoted idempotency key has a former name and a current one. A request must never get a receipt under both:
//
//   - A primary makes a receipt only for a coordinator that is on the same side of that level. The level of a
//     partition's primaries never falls, so its log has all former names before the first current one.
//   - A coordinator at that level first asks for the former name, and only a primary at that level responds. If there
//     is no such receipt, there will never be one.

// identify gives a request with an idempotency key the name and the fingerprint of the present feature level.
func (co *coordinator) identify() error {
	level := co.cluster.Level()
	text := co.req.IdempotencyKey
	isIdentified := co.fingerprint != 0 && level == co.level
	if text == "" || isIdentified {
		return nil
	}

	name := co.nameFor(text)
	bare := unquote(text)
	if bare != text && level >= partition.ReceiptLevel {
		found, err := co.hasReceipt(name)
		if err != nil {
			return err
		}
		if !found {
			name = co.nameFor(bare)
		}
	}

	co.level = level
	co.name = name
	co.fingerprint = fingerprintAt(level, co.req.Lines)
	return nil
}

func (co *coordinator) nameFor(idempotencyKey string) Name {
	return nameOf([]byte(co.req.Client), []byte(idempotencyKey), co.keyOf(co.anchor))
}

// hasReceipt looks a former name up, by aborting an attempt that is begun for nothing else.
func (co *coordinator) hasReceipt(name Name) (bool, error) {
	attempt := co.cluster.Begin(co.home)
	defer co.cluster.End(attempt.ID)
	attempt.Deadline = co.deadline
	attempt.Receipt = name
	s := abortStep(attempt)
	s.AtReceiptLevel = true
	co.cluster.Send(s)
	if s.Err != nil {
		return false, co.stepFailed(s)
	}
	return s.Reply.Status == Found, nil
}

// isOfOtherLevel reports whether a receipt is of this request, but has the fingerprint of another feature level. That
// may also be a later one, since nodes learn of a new level at different times.
func (co *coordinator) isOfOtherLevel(r *Receipt) bool {
	if r.Fingerprint == co.fingerprint {
		return false
	}
	return r.Fingerprint == fingerprintAt(partition.TxnLevel, co.req.Lines) ||
		r.Fingerprint == fingerprintAt(partition.ReceiptLevel, co.req.Lines)
}

// withResults completes a receipt that a primary has found. If it is of another level, the primary has taken it for
// another request's and left its results out. So it is asked for again, by its own fingerprint.
func (co *coordinator) withResults(found *Receipt) (Receipt, error) {
	if !co.isOfOtherLevel(found) {
		return *found, nil
	}

	reply, err := co.abort(found.Fingerprint, partition.ErrUnavailable)
	if err != nil {
		return Receipt{}, err
	}
	if reply.Status != Found || reply.Receipt.Fingerprint != found.Fingerprint {
		return Receipt{}, errTooLate // the receipt has just expired, and another attempt would apply the request again
	}

	reply.Receipt.Fingerprint = co.fingerprint
	return reply.Receipt, nil
}

// reuseError returns the error for a receipt with another fingerprint. A transaction that was committed below
// partition.ReceiptLevel, in the same partitions, may be this one with its lines in another order.
func (co *coordinator) reuseError(r *Receipt) error {
	isOrdered := r.Committed && len(r.Partitions) > 0 && r.DecidedAt == 0
	if isOrdered && slices.Equal(r.Partitions, co.participants()) {
		return errMayBeReordered
	}
	return ErrIdempotencyKeyReused
}

// unquote returns the content of a string as RFC 8941 writes it. Any other text, and the empty string, stay as they are.
func unquote(text string) string {
	if len(text) < 3 || text[0] != '"' || text[len(text)-1] != '"' {
		return text
	}

	var bare strings.Builder
	isEscaped := false
	for _, c := range []byte(text[1 : len(text)-1]) {
		needsEscape := c == '"' || c == '\\'
		switch {
		case c == '\\' && !isEscaped:
			isEscaped = true
		case needsEscape != isEscaped:
			return text
		default:
			bare.WriteByte(c)
			isEscaped = false
		}
	}

	if isEscaped {
		return text
	}
	return bare.String()
}
