// Package record has the format for many records. Each record is one line of JSON.
//
//	{"key":"users/7","value":"hello","etag":"1797526490977938","type":"text/plain","ttl":27,"modified":"2026-12-17T14:00:00Z"}
//
// Keys and values that are not UTF-8 are in key64 and value64, in base64. So are texts with C1 control
// characters, because JSON does not escape them, and some terminals execute them. Values with other control
// characters are in value64, too, because in JSON they would take six times as many bytes.
//
// A listing may also have lines that stand for many keys:
//
//	{"prefix":"users/"}
//
// A batch takes the same lines, together with the operation for each (Operation). It answers with one line
// for each (Answer).
//
// The package does not know HTTP. It reads or writes one line at a time.
package record

import (
	"bufio"
	"encoding/json"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"time"
)

// Record is the content of one line.
type Record struct {
	Key      string
	IsPrefix bool          // Key is a common prefix, and the line has nothing else
	Value    []byte        // nil if the line has none
	Version  uint64        // of the value, its ETag; 0: the line has none
	Modified time.Time     // zero if the line has none
	Type     string        // media type of the value; "": the line has none
	TTL      time.Duration // time that the value has left to live, in whole seconds; 0 means for ever
}

// Write writes the line, without its end. It needs no extra memory for a large value. If writing fails, w
// stores the error.
func (r *Record) Write(w *bufio.Writer) {
	w.WriteByte('{')
	if r.IsPrefix {
		WriteMember(w, "prefix", r.Key)
		w.WriteByte('}')
		return
	}
	WriteMember(w, "key", r.Key)
	r.writeRest(w)
	w.WriteByte('}')
}

// writeRest writes all members except the key, each with a comma in front.
// Carries all fields of partition.Record.
func (r *Record) writeRest(w *bufio.Writer) {
	switch {
	case r.Value == nil:
	case isText(r.Value):
		w.WriteString(`,"value":`)
		WriteString(w, r.Value)
	default:
		w.WriteString(`,"value64":`)
		writeBase64(w, r.Value)
	}
	if r.Version != 0 {
		w.WriteString(`,"etag":"`)
		w.Write(strconv.AppendUint(w.AvailableBuffer(), r.Version, 10))
		w.WriteByte('"')
	}
	if r.Type != "" {
		w.WriteByte(',')
		WriteMember(w, "type", r.Type)
	}
	if r.TTL != 0 {
		w.WriteString(`,"ttl":`)
		w.Write(strconv.AppendInt(w.AvailableBuffer(), Seconds(r.TTL), 10))
	}
	if !r.Modified.IsZero() {
		w.WriteString(`,"modified":"`)
		w.Write(r.Modified.UTC().AppendFormat(w.AvailableBuffer(), time.RFC3339))
		w.WriteByte('"')
	}
}

// Seconds returns a time to live in whole seconds, as clients get it. It rounds to the nearest second. Values
// live a little longer than clients asked for, so rounding up would make 31 of 30. The result is at least 1,
// because 0 would mean for ever.
func Seconds(ttl time.Duration) int64 {
	return int64(max(ttl.Round(time.Second), time.Second) / time.Second)
}

// line has the members that Parse reads. It ignores all others, because a later release may send more.
type line struct {
	Prefix   *string `json:"prefix"`
	Prefix64 []byte  `json:"prefix64"`
	Key      *string `json:"key"`
	Key64    []byte  `json:"key64"`
	Value    text    `json:"value"`
	Value64  []byte  `json:"value64"`
	Type     string  `json:"type"`
	TTL      int64   `json:"ttl"`
	// These are raw, because they may have any value in lines where they are not used.
	ETag     json.RawMessage `json:"etag"`
	Modified json.RawMessage `json:"modified"`
}

// text is a JSON string as bytes. With this type, a large string is not copied twice.
type text []byte

// UnmarshalText implements encoding.TextUnmarshaler.
func (t *text) UnmarshalText(from []byte) error {
	const spare = 32 // for fields behind the value, such as its media type
	*t = append(make([]byte, 0, len(from)+spare), from...)
	return nil
}

// Parse reads a line. Its errors are for the person who wrote it.
func Parse(text []byte) (Record, error) {
	var l line
	if err := unmarshal(text, &l); err != nil {
		return Record{}, err
	}
	r, err := l.record()
	if err == nil && l.Modified != nil && json.Unmarshal(l.Modified, &r.Modified) != nil {
		err = fmt.Errorf(`"modified" is not a time in RFC 3339: %.80s`, l.Modified)
	}
	if err != nil {
		return Record{}, err
	}
	if r.Version, err = l.version(); err != nil {
		return Record{}, err
	}
	return r, nil
}

// record returns the content of the line, without its version and time. After an error it returns the valid
// part.
// Carries all fields of partition.Record.
func (l *line) record() (Record, error) {
	r := Record{Value: l.Value, Type: l.Type}
	ttl := time.Duration(l.TTL) * time.Second
	if ttl < 0 || int64(ttl/time.Second) != l.TTL {
		return r, fmt.Errorf("invalid ttl %d: give seconds, up to 100 years, or 0 for no expiry", l.TTL)
	}
	r.TTL = ttl
	if r.Value == nil {
		r.Value = l.Value64
	}
	switch {
	case l.Key != nil:
		r.Key = *l.Key
	case l.Key64 != nil:
		r.Key = string(l.Key64)
	case l.Prefix != nil:
		r.Key, r.IsPrefix = *l.Prefix, true
	case l.Prefix64 != nil:
		r.Key, r.IsPrefix = string(l.Prefix64), true
	default:
		return r, errors.New(`the line has no "key"`)
	}
	return r, nil
}

// version returns the etag, or 0 if the line has none.
func (l *line) version() (uint64, error) {
	if l.ETag == nil {
		return 0, nil
	}
	digits, _ := strings.CutPrefix(string(l.ETag), `"`)
	v, err := strconv.ParseUint(strings.TrimSuffix(digits, `"`), 10, 64)
	if err != nil {
		return 0, fmt.Errorf("the etag %.80s is not a number", l.ETag)
	}
	return v, nil
}
