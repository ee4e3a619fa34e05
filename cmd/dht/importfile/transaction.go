package importfile

import (
	"bytes"
	"io"

	"pipelinedht/httpapi/record"
)

// EachRecord calls use for each record of a transaction, with its line and its JSON. The records may stand on lines,
// be indented or be in an array, and may have all that an import takes in a record.
//
// Unlike an import it skips nothing, not even an event without a key. It stops at the first error, which it returns
// with the line, and it recommends no flag.
func EachRecord(text []byte, use func(line int, text []byte, op record.Operation) error) error {
	o := new(Options).trial()
	decoded, _, err := decode(bytes.NewReader(text), o)
	if err != nil {
		return err
	}
	if text, err = io.ReadAll(decoded); err != nil {
		return err
	}
	useText := func(line int, text []byte) error {
		op, err := parseRecord(text, o)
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
