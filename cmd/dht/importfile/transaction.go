package importfile

import (
	"bytes"
	"errors"
	"io"

	"pipelinedht/httpapi/record"
)

// EachRecord calls use for each record of a transaction, with its line and its JSON. The records may stand on lines,
// be indented or be in an array, and may have all that an import takes in a record.
//
// Unlike an import it skips nothing, not even an event without a key. It stops at the first error, which it returns
// with the line, and it recommends no flag. It calls warnf for each key or TTL that it changes.
func EachRecord(text []byte, warnf func(format string, args ...any), use func(line int, text []byte, op record.Operation) error) error {
	o := new(Options).trial()
	decoded, _, err := decode(bytes.NewReader(text), o)
	if err != nil {
		return err
	}
	if text, err = io.ReadAll(decoded); err != nil {
		return err
	}

	useText := func(line int, text []byte) error {
		op, err := parseTransactionRecord(line, text, warnf)
		if err == nil {
			err = use(line, text, op)
		}
		if err != nil {
			return lineErrorf(line, "%w", err)
		}
		return nil
	}

	if startsMultiline(text) {
		return eachJSONValue(text, o, useText)
	}

	for i, line := range bytes.Split(text, []byte("\n")) {
		if len(bytes.TrimSpace(line)) == 0 {
			continue
		}
		if err := useText(i+1, line); err != nil {
			return err
		}
	}
	return nil
}

// parseTransactionRecord is parseRecord for a command that has no summary in which to count the changes.
func parseTransactionRecord(line int, text []byte, warnf func(format string, args ...any)) (record.Operation, error) {
	o := new(Options).trial()
	op, err := parseRecord(text, o)
	if err != nil {
		return op, err
	}
	if hasEmptyTTL(text) {
		return op, errors.New("the ttl is empty: give seconds or a duration, or leave it out for no expiry")
	}

	if o.tally.Changed[unitKey] > 0 {
		warnf("line %d: the key is taken as the integer %s: to keep it as it is, put it in quotes", line, op.Key)
	}
	if o.tally.Changed[unitTTL] > 0 {
		warnf("line %d: the ttl is rounded up to %v, because a record has whole seconds", line, op.TTL)
	}
	return op, nil
}

// hasEmptyTTL reports whether a record has "ttl":"". In an export that is an empty cell, but in a script's
// transaction it comes from an unset variable.
func hasEmptyTTL(text []byte) bool {
	obj, _ := parseObject(text) // it has no members after an error
	ttl, err := obj.field("ttl")
	return err == nil && string(ttl) == `""`
}

func eachJSONValue(text []byte, o *Options, use func(line int, text []byte) error) error {
	s := newJSONScanner(head{text: text, whole: true}.reader(), o)
	return s.eachRow(func() error {
		line := s.line
		value, err := s.value()
		if err != nil {
			return err
		}
		return use(line, bytes.Clone(value)) // the operation refers to it, and outlives the scanner's buffer
	})
}
