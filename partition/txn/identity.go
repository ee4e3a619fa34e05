package txn

import (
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
	level, text := co.cluster.Level(), co.req.IdempotencyKey
	if text == "" || (co.fingerprint != 0 && level == co.level) {
		return nil
	}
	name := co.nameFor(text)
	if bare := unquote(text); bare != text && level >= partition.ReceiptLevel {
		found, err := co.hasReceipt(name)
		if err != nil {
			return err
		}
		if !found {
			name = co.nameFor(bare)
		}
	}
	co.level, co.name, co.fingerprint = level, name, fingerprintAt(level, co.req.Lines)
	return nil
}

func (co *coordinator) nameFor(idempotencyKey string) Name {
	return nameOf([]byte(co.req.Client), []byte(idempotencyKey), co.req.Lines[co.anchor].Op.Key)
}

// hasReceipt looks a former name up, by aborting an attempt that is begun for nothing else.
func (co *coordinator) hasReceipt(name Name) (bool, error) {
	attempt := co.cluster.Begin(co.home)
	defer co.cluster.End(attempt.ID)
	attempt.Deadline, attempt.Receipt = co.deadline, name
	s := abortStep(attempt)
	s.AtReceiptLevel = true
	co.cluster.Send(s)
	if s.Err != nil {
		return false, co.stepFailed(s)
	}
	return s.Reply.Status == Found, nil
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
