package record

import (
	"bufio"
	"bytes"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"iter"
	"strings"
	"unicode/utf8"
)

// Operation is a line of a batch. It has a record, and the operation on it.
//
//	{"op":"put","if-match":"1795…","key":"users/7","value":"hello"}
//	{"op":"add","key":"hits","by":1,"max":100}
type Operation struct {
	Record
	Op string // "put", "add", "delete", "get" or "restore"; "": the line does not say it
	// For "add", what to add, and the bounds of the sum; nil: the line does not say it.
	By, Min, Max *int64
	// "*" or versions, as in the header of HTTP; quotes around a single one may be left out
	IfMatch     string
	IfNoneMatch string // "*"
	Event       string // event of a line from a feed, such as "put" or "delete"
}

// IsOfNoKey reports whether the line comes from a feed and has no key. A batch ignores such lines.
func (o *Operation) IsOfNoKey() bool { return o.Event != "" && o.Event != "put" && o.Event != "delete" }

// Write writes the line, without its end.
func (o *Operation) Write(w *bufio.Writer) {
	w.WriteByte('{')
	for _, member := range []struct{ name, text string }{{"op", o.Op}, {"if-match", o.IfMatch}, {"if-none-match", o.IfNoneMatch}} {
		if member.text != "" {
			WriteMember(w, member.name, member.text)
			w.WriteByte(',')
		}
	}
	WriteMember(w, "key", o.Key)
	for _, member := range []struct {
		name   string
		number *int64
	}{{"by", o.By}, {"min", o.Min}, {"max", o.Max}} {
		if member.number != nil {
			fmt.Fprintf(w, `,%q:%d`, member.name, *member.number)
		}
	}
	r := o.Record
	if r.TTL < 0 { // the time is over, so the node must refuse the value
		w.WriteString(`,"ttl":-1`)
		r.TTL = 0
	}
	r.writeRest(w)
	w.WriteByte('}')
}

// ParseOperation reads a line of a batch. Its errors are for the person who wrote the line. Modified is
// ignored, and Version is used only if Op is "restore". If a line of a feed has no key, only Event is set.
//
// The value may be a part of text, with room for one more byte.
func ParseOperation(text []byte) (Operation, error) {
	if o, ok := parsePlain(bytes.TrimSpace(text)); ok {
		return o, nil
	}
	var l struct {
		line
		Op          string `json:"op"`
		Event       string `json:"event"`
		IfMatch     string `json:"if-match"`
		IfNoneMatch string `json:"if-none-match"`
		By          *int64 `json:"by"`
		Min         *int64 `json:"min"`
		Max         *int64 `json:"max"`
	}
	if err := unmarshal(text, &l); err != nil {
		return Operation{}, err
	}
	o := Operation{Op: l.Op, IfMatch: l.IfMatch, IfNoneMatch: l.IfNoneMatch, Event: l.Event, By: l.By, Min: l.Min, Max: l.Max}
	if o.IsOfNoKey() {
		return o, nil
	}
	if err := checkMembers(text); err != nil {
		return Operation{}, err
	}
	var err error
	o.Record, err = l.record()
	o.Version, _ = l.version() // 0 if it is not a version
	return o, err
}

// checkMembers refuses a line with an unknown member, such as "if_match" instead of "if-match". Otherwise the
// write would be carried out without its condition. text is a JSON object. Members that only feeds and
// answers to batches have are allowed.
func checkMembers(text []byte) error {
	for name := range members(text) {
		switch strings.ToLower(name) { // encoding/json takes capitals, too
		case "key", "key64", "value", "value64", "op", "type", "ttl", "if-match", "if-none-match", "by", "min", "max",
			"prefix", "prefix64", "etag", "modified",
			"event", "partition", "id", "status", "found", "line", "detail", "outcome", "ended":
		default:
			return fmt.Errorf("unknown field %.80q: a line takes key, value, op, ttl, type, if-match, if-none-match, and for an add by, min and max", name)
		}
	}
	return nil
}

// members yields the names of an object's members. text is valid JSON. The values may be large, so they are
// not copied.
func members(text []byte) iter.Seq[string] {
	return func(yield func(string) bool) {
		depth := 0
		for i := 0; i < len(text); i++ {
			switch text[i] {
			case '{', '[':
				depth++
			case '}', ']':
				depth--
			case '"':
				start := i
				for i++; text[i] != '"'; i++ {
					if text[i] == '\\' {
						i++
					}
				}
				var name string
				isName := depth == 1 && bytes.HasPrefix(bytes.TrimLeft(text[i+1:], " \t\r\n"), []byte(":"))
				if isName && json.Unmarshal(text[start:i+1], &name) == nil && !yield(name) {
					return
				}
			}
		}
	}
}

// parsePlain reads a line in the most common form, which has only strings without escapes, and no spaces
// between them. It takes a fifth of the time of encoding/json, which reads all other lines.
// FuzzPlainOperations checks that both give the same result.
func parsePlain(text []byte) (o Operation, ok bool) {
	rest, ok := bytes.CutPrefix(text, []byte("{"))
	for ok {
		var name, value []byte
		if name, rest, ok = cutString(rest); !ok || len(rest) == 0 || rest[0] != ':' {
			return o, false
		}
		if value, rest, ok = cutString(rest[1:]); !ok {
			return o, false
		}
		switch string(name) {
		case "key":
			o.Key = string(value)
		case "value":
			o.Value = value
		case "value64":
			decoded := make([]byte, base64.StdEncoding.DecodedLen(len(value)))
			n, err := base64.StdEncoding.Decode(decoded, value)
			if err != nil || o.Value != nil { // the long way has the message, and knows which of two values counts
				return o, false
			}
			o.Value = decoded[:n]
		case "op":
			o.Op = string(value)
		case "type":
			o.Type = string(value)
		case "etag":
			l := line{ETag: value}
			o.Version, _ = l.version() // 0 if it is not a version
		case "modified":
		default:
			return o, false
		}
		if string(rest) == "}" {
			return o, o.Key != "" && utf8.Valid(text)
		}
		rest, ok = bytes.CutPrefix(rest, []byte(","))
	}
	return o, false
}

// cutString cuts a JSON string off text, if it has no escapes.
func cutString(text []byte) (s, rest []byte, ok bool) {
	rest, ok = bytes.CutPrefix(text, []byte(`"`))
	end := bytes.IndexByte(rest, '"')
	if !ok || end < 0 {
		return nil, nil, false
	}
	for _, c := range rest[:end] {
		if c < ' ' || c == '\\' {
			return nil, nil, false
		}
	}
	return rest[: end : end+1], rest[end+1:], true
}
