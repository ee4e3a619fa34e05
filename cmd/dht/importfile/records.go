package importfile

import (
	"bufio"
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"io"
	"slices"
	"strconv"
	"strings"
	"time"

	"pipelinedht/httpapi/record"
	"pipelinedht/httpapi/record/lines"
)

// errNotAnObject does not quote the line, which may be a password from a .env file.
var errNotAnObject = errors.New("the line is not a record or another JSON object: remove titles and comments. " +
	"If the file is a table, add --format csv; if it is a .env file, add --format env")

// readRecords reads a JSON object from each line. A bad line does not affect the others.
func readRecords(in *bufio.Reader, o *Options, emit func(Row) error) error {
	isFirst := true
	for number, isLast := 1, false; !isLast; number++ {
		line, err := readJSONLine(in, o)
		isLast = err == io.EOF
		text := bytes.TrimSpace(bytes.TrimPrefix(line, []byte(byteOrderMark)))

		var row Row
		switch {
		case err == lines.ErrTooLong:
			return &LongLineError{Line: number}
		case err == errTooLarge:
			row = Row{Line: number, Err: err}
		case err != nil && !isLast:
			return err
		case len(text) == 0:
			continue
		default:
			row = objectRow(number, text, o)
			if isFirst && errors.Is(row.Err, record.ErrNotLines) { // multi-line JSON would be imported only in part
				return lineErrorf(number, "%w", row.Err)
			}
			if text[0] != '{' && row.Err != nil {
				row.Err = errNotAnObject
			}
		}

		isFirst = false
		if row.Op.IsOfNoKey() {
			continue
		}
		if err := emit(row); err != nil {
			return err
		}
	}
	return nil
}

// readJSONLine is like in.ReadBytes('\n'), but bounds memory use: an oversized line yields errTooLarge or
// lines.ErrTooLong. The line is valid until the next read.
func readJSONLine(in *bufio.Reader, o *Options) ([]byte, error) {
	buffer := newJSONBuffer(o)
	defer buffer.close()

	for {
		chunk, readErr := in.ReadSlice('\n')
		switch readErr {
		case nil, io.EOF:
			line, err := buffer.finish(chunk)
			return line, cmp.Or(err, readErr)
		case bufio.ErrBufferFull:
			if err := buffer.add(chunk); err != nil {
				return nil, err
			}
		default:
			return nil, readErr
		}
	}
}

// LongLineError reports a line longer than lines.MaxBytes, which stops the import of a file of records.
type LongLineError struct {
	Line int
}

// Error implements error.
func (e *LongLineError) Error() string {
	return fmt.Sprintf("line %d: the line is %v. Each record needs a line of its own", e.Line, lines.ErrTooLong)
}

// importRecord parses and validates a record for dht import. It warns about ignored fields, and adds advice to errors.
func importRecord(text []byte, o *Options) (record.Operation, error) {
	op, err := parseRecord(text, o)
	isPut := op.Op == "" || op.Op == "put"
	switch {
	case err != nil:
	case op.IsOfNoKey():
		return op, nil
	case op.IsPrefix: // the prefix would be sent as a key
		err = errors.New(`the line has no "key"`)
	case !isPut && !slices.Contains([]string{"add", "delete", "get", "restore"}, op.Op):
		err = fmt.Errorf("unknown op %.40q: use put, add, delete, get or restore", op.Op)
	case isPut && op.Value == nil:
		err = errors.New(`the line has no "value"`)
	default:
		reportIgnored(text, &op, o)
		return op, nil
	}

	// The line is invalid. Look at its fields for a more helpful error.
	obj, notObject := parseObject(text)
	switch {
	case notObject != nil:
	case isErrorResponse(text, obj.names):
		err = fmt.Errorf("the line is an error message, so the export that wrote it is incomplete: %.200s", compact(obj.text))
	case !isRecord(obj.names):
		err = fmt.Errorf(`the object has no "key" field (it has %s): %s`, listNames(obj.names), keyAdvice(obj.names))
	case slices.ContainsFunc(obj.names, isForeignField):
		err = fmt.Errorf("%w. If the object is a row of data rather than a dht record: %s", err, keyAdvice(obj.names))
	}
	return op, err
}

// reportIgnored warns about members of a valid record that have no effect. The parser accepts the fields of batch
// results and watch events, such as "status" and "id", but in an imported file they may be the user's data.
func reportIgnored(text []byte, op *record.Operation, o *Options) {
	keys, values := 0, 0
	others := make([][]byte, 0, 8)
	for quoted, value := range members(text) {
		name := bytes.Trim(quoted, `"`)
		isIgnored := false
		switch string(bytes.ToLower(name)) {
		case "key", "key64", "prefix", "prefix64":
			keys++
			isIgnored = keys > 1
		case "value", "value64":
			values++
			isIgnored = values > 1
		case "status":
			isIgnored = string(value) != "200" || op.Version == 0
		case "partition":
			isIgnored = op.Event == ""
		case "id", "found", "line", "code", "detail", "outcome", "ended":
			isIgnored = true
		default: // of two members with the same name, only one takes effect
			isIgnored = slices.ContainsFunc(others, func(other []byte) bool { return bytes.EqualFold(other, name) })
			if !isIgnored {
				others = append(others, name)
			}
		}

		if isIgnored {
			o.leaveOut(unitField, 1)
			o.warnf("the field %q is not part of a dht record, and is ignored: to store whole objects, give --key FIELD, "+
				"and --ttl-field if they expire; "+mapAdvice, name)
		}
	}
}

// parseRecord parses a record. Unlike a node, it also accepts a number as the key, any JSON as the value, and a TTL
// such as "30s".
func parseRecord(text []byte, o *Options) (op record.Operation, err error) {
	obj, needsNormalizing := recordWithDocument(text)
	if !needsNormalizing {
		op, err = record.ParseOperation(text)
	}
	if err != nil {
		obj, _ = parseObject(text) // on error, obj.names is empty
		needsNormalizing = isRecord(obj.names)
	}

	if needsNormalizing {
		op, err = normalizeRecord(obj, o)
	}
	if op.Op == "" && op.Event == "delete" {
		op.Op = "delete"
	}
	return op, err
}

// recordWithDocument cheaply recognizes most records whose "value" is an object or array. The strict parser,
// record.ParseOperation, rejects them, so trying it before normalizeRecord would waste two slow passes on each.
func recordWithDocument(text []byte) (obj object, ok bool) {
	_, value, _ := bytes.Cut(text, []byte(`"value":`))
	value = trimJSON(value)
	if len(value) == 0 || !isComposite(value) {
		return object{}, false
	}

	obj, _ = parseObject(text) // on error, obj.names is empty
	i := slices.Index(obj.names, "value")
	return obj, i >= 0 && isComposite(obj.values[i]) && isRecord(obj.names)
}

// normalizeRecord parses a record as other programs write it: with a number as the key, any JSON as the value, or
// a TTL such as "30s" or 60.0. It rewrites these members, and leaves all other rules to package record.
func normalizeRecord(obj object, o *Options) (op record.Operation, err error) {
	var value []byte
	text := []byte("{")
	for i, name := range obj.names {
		raw := obj.values[i]
		switch name := strings.ToLower(name); {
		case string(raw) == "null":
		case name == "key" && raw[0] != '"':
			key, err := keyOf(name, raw, o)
			if err != nil {
				return op, err
			}
			raw = appendString(nil, key)
		case name == "value" && raw[0] != '"':
			value, raw = compact(raw), []byte(`""`)
		case name == "ttl" && string(raw) != `"keep"`:
			ttl, err := parseTTL(strings.Trim(string(raw), `"`), o)
			if err != nil {
				return op, err
			}
			raw = strconv.AppendInt(nil, int64(ttl/time.Second), 10)
		}
		text = fmt.Appendf(appendString(text, name), ":%s,", raw)
	}
	text[len(text)-1] = '}'

	op, err = record.ParseOperation(text)
	if value != nil {
		op.Value = value
		if op.Type == "" && isComposite(value) {
			op.Type = jsonType
		}
	}
	return op, err
}

// recordFields are the members that users and dht export write into a record.
var recordFields = []string{
	"key", "key64", "value", "value64", "op", "type", "ttl", "if-match", "if-none-match", "by", "min", "max", "etag", "modified",
}

func isForeignField(name string) bool { return !slices.Contains(recordFields, strings.ToLower(name)) }

// isRecord reports whether an object with these members is meant as a record. A large value may push "key" beyond the
// text that format detection sees, so "value" is enough if all other members are record fields.
func isRecord(names []string) bool {
	has := func(name string) bool { return findName(names, name) >= 0 }
	hasValue := has("value") || has("value64")
	return has("key") || has("key64") || (hasValue && !slices.ContainsFunc(names, isForeignField))
}
