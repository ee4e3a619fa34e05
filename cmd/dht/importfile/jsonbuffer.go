package importfile

import (
	"encoding/base64"
	"fmt"
	"strconv"
	"strings"
	"unicode/utf8"

	"pipelinedht/httpapi/record/lines"
)

// errTooLarge fails a single row, and the import continues.
var errTooLarge = fmt.Errorf("the key or value is larger than %d MiB, which no node accepts", MaxValueBytes>>20)

// jsonBuffer accumulates the JSON text of one row. Escapes can make the text six times as long as the stored value, and
// parsing copies it several times. To bound memory, the buffer tracks the decoded size, and discards a row once it is
// too large for any node.
type jsonBuffer struct {
	text   spool
	length int

	content    int // the length without indentation, and with escapes decoded
	maxContent int
	inString   bool
	escape     []byte // the incomplete escape sequence being read

	options *Options
	depth   int      // bracket nesting depth
	path    []string // names of the enclosing members on the path to Options.Value
	name    []byte   // the first bytes of the last string, which may be a member's name
}

const maxNameBytes = 256

func newJSONBuffer(o *Options) jsonBuffer { return jsonBuffer{options: o, maxContent: maxRowBytes} }

// startMember adjusts the row's size limit after a member's name has been read. Members that are not stored, and base64
// values, may exceed the usual limit.
func (b *jsonBuffer) startMember() {
	o := b.options
	b.path = b.path[:b.depth-1]
	path := append(b.path, string(b.name))
	field := strings.Join(path, ".")
	if strings.HasPrefix(o.Value, field+".") {
		b.path = path
	}

	switch {
	case o.Value != "" && field == o.Value:
		b.maxContent = b.content + maxRowBytes
	case o.Value != "": // the other fields are not stored, and may be of any size
		b.maxContent = lines.MaxBytes
	case o.Key == "" && strings.EqualFold(field, "value64"):
		b.maxContent = base64.StdEncoding.EncodedLen(maxRowBytes)
	}
}

// add appends a copy of chunk. It returns lines.ErrTooLong once the raw text exceeds lines.MaxBytes.
func (b *jsonBuffer) add(chunk []byte) error {
	b.length += len(chunk)
	switch {
	case b.length > lines.MaxBytes:
		return lines.ErrTooLong
	case b.isTooLarge():
		b.close()
	default:
		b.measure(chunk)
		return b.text.add(chunk)
	}
	return nil
}

func (b *jsonBuffer) isTooLarge() bool { return b.content > b.maxContent }

func (b *jsonBuffer) measure(chunk []byte) {
	for _, c := range chunk {
		if b.inString && c != '"' && len(b.name) < maxNameBytes {
			b.name = append(b.name, c)
		}

		switch {
		case c == '\\', len(b.escape) > 0:
			b.measureEscape(c)
		case b.inString:
			b.inString = c != '"'
			b.content++
		case c > ' ':
			b.followStructure(c)
			b.content++
		}
	}
}

// followStructure updates the nesting state for a byte outside any string.
func (b *jsonBuffer) followStructure(c byte) {
	switch {
	case c == '"':
		b.inString = true
		b.name = b.name[:0]
	case c == '{', c == '[':
		b.depth++
	case c == '}', c == ']':
		b.depth--
	case c == ':' && b.depth > 0 && b.depth <= len(b.path)+1:
		b.startMember()
	}
}

func (b *jsonBuffer) measureEscape(c byte) {
	b.escape = append(b.escape, c)
	switch {
	case len(b.escape) == len(`\n`) && c != 'u':
		b.content++
	case len(b.escape) == len(`\u0000`):
		unit, _ := strconv.ParseUint(string(b.escape[2:]), 16, 16) // the parser reports a bad digit
		size := utf8.RuneLen(rune(unit))
		if size < 0 { // half of a surrogate pair
			size = utf8.UTFMax / 2
		}
		b.content += size
	default:
		return
	}
	b.escape = b.escape[:0]
}

// finish appends the last chunk and returns the whole text, or errTooLarge or lines.ErrTooLong. If last is the only
// chunk, it is returned without a copy.
func (b *jsonBuffer) finish(last []byte) ([]byte, error) {
	if b.length == 0 {
		return last, nil
	}
	if err := b.add(last); err != nil {
		return nil, err
	}
	if b.isTooLarge() {
		return nil, errTooLarge
	}
	return b.text.bytes()
}

func (b *jsonBuffer) close() { b.text.reset() }
