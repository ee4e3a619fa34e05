package importfile

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"iter"
	"regexp"
	"slices"
	"strings"
	"time"
	"unicode/utf8"

	"pipelinedht/httpapi/record"
)

// object is a JSON object with its members in order. Values stay raw JSON, so numbers never lose precision.
type object struct {
	text   []byte
	names  []string
	values [][]byte // subslices of text
}

// objectRow converts a JSON object into a row. If o.Key is set, that field is the key. Otherwise the object must be a
// record, in the format of dht export.
func objectRow(line int, text []byte, o *Options) Row {
	row := Row{Line: line}
	if o.Key == "" {
		row.Op, row.Err = importRecord(text, o)
	} else {
		row.Op.Record, row.Err = keyedRecord(text, o)
	}
	return row
}

func keyedRecord(text []byte, o *Options) (r record.Record, err error) {
	obj, err := parseObject(text)
	if err != nil {
		return r, err
	}

	raw, err := obj.field(o.Key)
	if err != nil {
		return r, err
	}
	if r.Key, err = keyOf(o.Key, raw, o); err != nil {
		return r, err
	}
	if r.TTL, err = obj.ttl(o); err != nil {
		return r, err
	}

	reportEncodedValue(obj, o)
	raw = obj.text
	if o.Value != "" {
		if raw, err = obj.field(o.Value); err != nil {
			return r, err
		}
		unused := obj.namesExcept(o.Key, o.Value, o.TTL)
		o.leaveOut(unitField, len(unused))
		reportUnusedTTL(unused, o)
	}
	r.Value, r.Type, err = valueOf(raw)
	return r, err
}

// ttl returns the TTL in the field o.TTL. Exports leave the field out for a value that does not expire.
func (obj object) ttl(o *Options) (time.Duration, error) {
	if o.TTL == "" {
		return 0, nil
	}

	raw, err := obj.field(o.TTL)
	switch {
	case errors.Is(err, errRepeatedField):
		return 0, err
	case err != nil && o.unknownTTLField.cause == nil && !o.Verbatim:
		o.unknownTTLField.cause = fmt.Errorf("none of the first rows would expire, because %w: correct --ttl-field, or leave it out; "+
			"if only later rows have that field, add --verbatim", err)
		return 0, nil
	case err != nil:
		return 0, nil
	}

	o.unknownTTLField.isRefuted = true
	if string(raw) == "null" {
		return 0, nil
	}
	return parseTTL(strings.Trim(string(raw), `"`), o)
}

// namesExcept returns the member names other than the given fields. A path such as user.id excludes the member user.
func (obj object) namesExcept(fields ...string) []string {
	return slices.DeleteFunc(slices.Clone(obj.names), func(name string) bool {
		return slices.ContainsFunc(fields, func(field string) bool {
			outer, _, _ := strings.Cut(field, ".")
			return strings.EqualFold(name, field) || strings.EqualFold(name, outer)
		})
	})
}

func parseObject(text []byte) (object, error) {
	text = bytes.TrimSpace(bytes.TrimPrefix(text, []byte(byteOrderMark)))
	if err := checkJSON(text); err != nil {
		return object{}, err
	}
	switch {
	case !utf8.Valid(text):
		return object{}, errNotUTF8
	case text[0] != '{':
		return object{}, fmt.Errorf("%.40q is not a JSON object", text)
	}

	// Documents often have dozens of members, so preallocate the slices and store all names in one buffer.
	const maxGuess = 256
	guess := min(bytes.Count(text, []byte(":")), maxGuess)
	obj := object{text: text, names: make([]string, 0, guess), values: make([][]byte, 0, guess)}
	var names strings.Builder
	for name, value := range members(text) {
		decoded, err := unquote(name)
		if err != nil {
			return object{}, err
		}

		start := names.Len()
		names.Write(decoded)
		obj.names = append(obj.names, names.String()[start:])
		obj.values = append(obj.values, value)
	}
	return obj, nil
}

// members yields the JSON of each name and value of a valid object.
func members(text []byte) iter.Seq2[[]byte, []byte] {
	return func(yield func(name, value []byte) bool) {
		_, inside, _ := bytes.Cut(text, []byte("{"))
		for rest := trimJSON(inside); rest[0] != '}'; {
			var name, value []byte
			name, rest = cutValue(rest)
			value, rest = cutValue(rest)
			if !yield(name, value) {
				return
			}
		}
	}
}

// cutValue splits the next name or value off text, which is the remainder of a valid object. rest starts after the
// following colon or comma.
func cutValue(text []byte) (value, rest []byte) {
	depth := 0
	for i := 0; ; i++ {
		switch c := text[i]; {
		case c == '"':
			i = closingQuote(text, i)
		case depth == 0 && (c == '}' || isSeparator(c)):
			return text[:i], trimJSON(text[i:])
		case c == '{', c == '[':
			depth++
		case c == '}', c == ']':
			depth--
		}
	}
}

func trimJSON(text []byte) []byte {
	for len(text) > 0 && isSeparator(text[0]) {
		text = text[1:]
	}
	return text
}

// isSeparator reports whether a byte of valid JSON, outside its strings, is white space, a colon or a comma.
func isSeparator(c byte) bool { return c <= ' ' || c == ':' || c == ',' }

// checkJSON returns an error that shows where text stops being JSON.
func checkJSON(text []byte) error {
	if json.Valid(text) {
		return nil
	}
	err := json.Unmarshal(text, new(json.RawMessage))
	if syntax, ok := errors.AsType[*json.SyntaxError](err); ok {
		return fmt.Errorf("invalid JSON at %.20q: %w", text[max(syntax.Offset-1, 0):], err)
	}
	return err
}

var errRepeatedField = errors.New("twice")

// field returns the value of the named member. If there is no such member, it treats name as a path into nested
// objects, such as user.id.
func (obj object) field(name string) ([]byte, error) {
	i := findName(obj.names, name)
	if i >= 0 {
		if slices.Contains(obj.names[i+1:], obj.names[i]) {
			return nil, fmt.Errorf("the object has the field %.80q %w", name, errRepeatedField)
		}
		return obj.values[i], nil
	}

	outer, rest, _ := strings.Cut(name, ".")
	i = findName(obj.names, outer)
	if i >= 0 {
		if inner, err := parseObject(obj.values[i]); err == nil {
			return inner.field(rest)
		}
	}

	return nil, fmt.Errorf("the object has no field %.80q (it has %s)", name, listNames(obj.names))
}

// wholeFloat matches numbers such as 42.0, which pandas writes for an integer column with missing values. Numbers of
// more than 15 digits do not match, because they may have been rounded.
var wholeFloat = regexp.MustCompile(`^-?\d{1,15}\.0+$`)

// keyOf converts a field's JSON value, a string or a number, into a key.
func keyOf(field string, raw []byte, o *Options) (string, error) {
	switch c := raw[0]; {
	case c == '"':
		key, err := unquote(raw)
		if err != nil {
			return "", err
		}
		return string(key), checkKey(field, string(key), o)
	case c != '-' && (c < '0' || c > '9'):
		return "", fmt.Errorf("%.80q is %.40s, but a key must be a string or a number", field, compact(raw))
	case !o.Verbatim && bytes.IndexByte(raw, '.') >= 0 && wholeFloat.Match(raw):
		o.change(unitKey)
		o.warnf("the key %.40s is stored as an integer: to keep it as it is, add --verbatim", raw)
		raw, _, _ = bytes.Cut(raw, []byte("."))
	}
	return string(raw), checkKey(field, string(raw), o)
}

// valueOf returns what to store for a JSON value: the text of a string, and the JSON of anything else.
func valueOf(raw []byte) (value []byte, mediaType string, err error) {
	if raw[0] == '"' {
		value, err = unquote(raw)
		return value, "", err
	}
	if isComposite(raw) {
		mediaType = jsonType
	}
	return compact(raw), mediaType, nil
}

func isComposite(raw []byte) bool { return raw[0] == '{' || raw[0] == '[' }

// compact removes the white space from valid JSON. json.Compact would validate it again, at several times the cost.
func compact(raw []byte) []byte {
	out := make([]byte, 0, len(raw))
	start := 0 // offset of the first byte not yet copied
	for i := 0; i < len(raw); i++ {
		switch {
		case raw[i] == '"':
			i = closingQuote(raw, i)
		case raw[i] <= ' ':
			out = append(out, raw[start:i]...)
			start = i + 1
		}
	}
	return append(out, raw[start:]...)
}

// closingQuote returns the index of the quote that ends a valid string.
func closingQuote(text []byte, opening int) int {
	i := opening + 1
	for text[i] != '"' {
		if text[i] == '\\' {
			i++
		}
		i++
	}
	return i
}

// unquote decodes a valid JSON string.
func unquote(raw []byte) ([]byte, error) {
	if !utf8.Valid(raw) {
		return nil, errNotUTF8
	}
	if bytes.IndexByte(raw, '\\') < 0 {
		return raw[1 : len(raw)-1], nil
	}
	// Package record rejects unpaired surrogates, which encoding/json would silently replace.
	r, err := record.Parse(slices.Concat([]byte(`{"key":"","value":`), raw, []byte("}")))
	return r.Value, err
}

// appendString appends UTF-8 text as a JSON string. Unlike encoding/json it escapes only what it must.
func appendString(to []byte, text string) []byte {
	to = append(to, '"')
	for i := range len(text) {
		switch c := text[i]; {
		case c == '"', c == '\\':
			to = append(to, '\\', c)
		case c == '\n':
			to = append(to, `\n`...)
		case c == '\t':
			to = append(to, `\t`...)
		case c < ' ':
			to = fmt.Appendf(to, `\u%04x`, c)
		default:
			to = append(to, c)
		}
	}
	return append(to, '"')
}

// escapedLength returns how many bytes appendString writes between the quotes, for all texts together.
func escapedLength(texts []string) (length int) {
	for _, text := range texts {
		for _, c := range []byte(text) {
			switch {
			case c == '"', c == '\\', c == '\n', c == '\t':
				length += len(`\n`)
			case c < ' ':
				length += len(`\u0000`)
			default:
				length++
			}
		}
	}
	return length
}
