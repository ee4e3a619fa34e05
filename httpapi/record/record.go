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
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"time"
	"unicode/utf8"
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

// WriteMember writes a member of a JSON object: "name":"text", or "name64":"…" where text is not UTF-8.
func WriteMember[T string | []byte](w *bufio.Writer, name string, text T) {
	w.WriteByte('"')
	w.WriteString(name)
	if isUTF8(text) && !HasC1(text) {
		w.WriteString(`":`)
		WriteString(w, text)
		return
	}
	w.WriteString(`64":`)
	writeBase64(w, text)
}

func writeBase64[T string | []byte](w *bufio.Writer, text T) {
	w.WriteByte('"')
	const piece = 3 << 8 // three bytes make four characters, so only the last piece may need padding
	for len(text) > 0 {
		n := min(len(text), piece)
		w.Write(base64.StdEncoding.AppendEncode(w.AvailableBuffer(), []byte(text[:n])))
		text = text[n:]
	}
	w.WriteByte('"')
}

// isUTF8 is utf8.Valid without a copy.
func isUTF8[T string | []byte](text T) bool {
	switch text := any(text).(type) {
	case string:
		return utf8.ValidString(text)
	case []byte:
		return utf8.Valid(text)
	}
	return false
}

// isText reports whether a value is UTF-8 without control characters, except tabs, CR and LF.
func isText(value []byte) bool {
	for i, c := range value {
		if c < ' ' && c != '\t' && c != '\n' && c != '\r' || c == 0xC2 && isC1(value, i) {
			return false
		}
	}
	return utf8.Valid(value)
}

// HasC1 reports whether a text has one of the control characters U+0080 to U+009F. Some of them begin
// commands to a terminal.
func HasC1[T string | []byte](text T) bool {
	for i := range len(text) {
		if text[i] == 0xC2 && isC1(text, i) {
			return true
		}
	}
	return false
}

// isC1 reports whether 0xC2, which is at i, begins such a character.
func isC1[T string | []byte](text T, i int) bool { return i+1 < len(text) && text[i+1] < 0xA0 }

// WriteString writes text, which is UTF-8, as a JSON string.
func WriteString[T string | []byte](w *bufio.Writer, text T) {
	const digits = "0123456789abcdef"
	w.WriteByte('"')
	for len(text) > 0 {
		piece := text[:min(len(text), 1<<10)]
		text = text[len(piece):]
		buf, plain := w.AvailableBuffer(), 0 // buf has piece up to here
		for i := range len(piece) {
			c := piece[i]
			if c >= ' ' && c != '"' && c != '\\' {
				continue
			}
			buf = append(buf, piece[plain:i]...)
			plain = i + 1
			switch c {
			case '"', '\\':
				buf = append(buf, '\\', c)
			case '\n':
				buf = append(buf, '\\', 'n')
			case '\r':
				buf = append(buf, '\\', 'r')
			case '\t':
				buf = append(buf, '\\', 't')
			default:
				buf = append(buf, '\\', 'u', '0', '0', digits[c>>4], digits[c&15])
			}
		}
		w.Write(append(buf, piece[plain:]...))
	}
	w.WriteByte('"')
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
	const room = 32 // for fields behind the value, such as its media type
	*t = append(make([]byte, 0, len(from)+room), from...)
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

// VersionOf returns the version in an entity tag, with or without its quotes. ok is false if no node has made
// the tag.
//
// Proxies that compress an answer change its tag:
//
//	"1797526490977938"        as the node sends it
//	W/"1797526490977938"      nginx, Varnish
//	"1797526490977938-gzip"   Apache; others put ";" or ":" in front of the name
//
// A version stands for one value only. So whatever a proxy has added, the tag still names this value.
func VersionOf(tag string) (version uint64, ok bool) {
	tag = strings.Trim(strings.TrimPrefix(tag, "W/"), `"`)
	end := strings.IndexFunc(tag, func(c rune) bool { return c < '0' || c > '9' })
	digits := tag
	if end >= 0 {
		digits = tag[:end]
		if c := tag[end] | 0x20; c >= 'a' && c <= 'z' {
			return 0, false // such as a hash in hexadecimal digits
		}
	}
	version, err := strconv.ParseUint(digits, 10, 64)
	return version, err == nil && strconv.FormatUint(version, 10) == digits
}
