package importfile

import (
	"bufio"
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"slices"
	"strconv"
	"strings"
	"time"

	"pipelinedht/httpapi"
	"pipelinedht/httpapi/record"
	"pipelinedht/httpapi/record/lines"
)

// readRecords reads a JSON object from each line. A bad line does not affect the others.
func readRecords(in *bufio.Reader, o *Options, emit func(Row) error) error {
	for number, isFirst := 1, true; ; number++ {
		line, err := lines.Read(in)
		if errors.Is(err, lines.ErrTooLong) {
			return &LongLineError{Line: number, err: err}
		}
		if err != nil && err != io.EOF {
			return err
		}
		if len(bytes.TrimSpace(line)) > 0 {
			row := objectRow(number, line, o)
			if isFirst && errors.Is(row.Err, record.ErrNotLines) { // only a part of such a file would be imported
				return lineErrorf(number, "%w", row.Err)
			}
			if isFirst = false; !row.Op.IsOfNoKey() {
				if err := emit(row); err != nil {
					return err
				}
			}
		}
		if err == io.EOF {
			return nil
		}
	}
}

// LongLineError ends a file of records at a line above the limit.
type LongLineError struct {
	Line int
	err  error
}

// Error implements error.
func (e *LongLineError) Error() string {
	return fmt.Sprintf("line %d: %v. Each record needs a line of its own", e.Line, e.err)
}

// parseRecord parses a record. It takes more than a node does: see normalizeRecord.
func parseRecord(text []byte) (record.Operation, error) {
	op, err := record.ParseOperation(text)
	if err != nil {
		if obj, notObject := parseObject(text); notObject == nil {
			op, err = normalizeRecord(obj)
		}
	}
	if op.Op == "" && op.Event == "delete" {
		op.Op = "delete"
	}
	return op, err
}

// normalizeRecord parses a record as other programs write it: with a number as the key, any JSON as the value, or
// a TTL such as "30s" or 60.0. It rewrites these members, and leaves all other rules to package record.
func normalizeRecord(obj object) (op record.Operation, err error) {
	if !isRecord(obj.names) {
		return op, fmt.Errorf(`the object has no "key", but %s: %s`, listNames(obj.names), keyAdvice(obj.names))
	}
	var value []byte
	text := []byte("{")
	for i, name := range obj.names {
		raw := obj.values[i]
		switch name := strings.ToLower(name); {
		case string(raw) == "null":
		case name == "key" && raw[0] != '"':
			key, err := keyOf(name, raw)
			if err != nil {
				return op, err
			}
			raw = appendString(nil, key)
		case name == "value" && raw[0] != '"':
			value, raw = compact(raw), []byte(`""`)
		case name == "ttl" && string(raw) != `"keep"`:
			ttl, err := parseTTL(strings.Trim(string(raw), `"`))
			if err != nil {
				return op, err
			}
			raw = strconv.AppendInt(nil, int64(ttl/time.Second), 10)
		}
		text = append(append(append(appendString(text, name), ':'), raw...), ',')
	}
	text[len(text)-1] = '}'
	op, err = record.ParseOperation(text)
	if err != nil && slices.ContainsFunc(obj.names, isOwnField) {
		return op, fmt.Errorf("%w. To store whole objects, add --key FIELD; if each member is a key, --format map", err)
	}
	if value != nil {
		if op.Value = value; op.Type == "" && isComposite(value) {
			op.Type = jsonType
		}
	}
	return op, err
}

// recordFields are the members that users and dht export write into a record.
var recordFields = []string{
	"key", "key64", "value", "value64", "op", "type", "ttl", "if-match", "if-none-match", "by", "min", "max", "etag", "modified",
}

func isOwnField(name string) bool { return !slices.Contains(recordFields, strings.ToLower(name)) }

// isRecord reports whether an object with these members is meant as a record. A large value may hide the key from
// the head, so a value counts too if nothing speaks against it.
func isRecord(names []string) bool {
	has := func(name string) bool { return findName(names, name) >= 0 }
	return has("key") || has("key64") || (has("value") || has("value64")) && !slices.ContainsFunc(names, isOwnField)
}

// parseTTL parses seconds or a duration. It rounds up to whole seconds, which is what a record can say.
func parseTTL(text string) (time.Duration, error) {
	if seconds, err := json.Number(text).Float64(); text == "" || err == nil && seconds == 0 {
		return 0, nil
	}
	ttl, err := httpapi.ParseTTL(text)
	if err != nil {
		return 0, fmt.Errorf("invalid ttl %.80s: %w", text, err)
	}
	return (ttl + time.Second - 1).Truncate(time.Second), nil
}
