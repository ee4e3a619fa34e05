package importfile

import (
	"bytes"
	"fmt"

	"pipelinedht/httpapi/record/lines"
)

// maxContentBytes fits the largest value in base64, and the other members of its record.
const maxContentBytes = MaxValueBytes/3*4 + 1<<20

// errTooLarge affects only its row.
var errTooLarge = fmt.Errorf("the value is larger than %d MiB, which no node accepts", MaxValueBytes>>20)

// jsonBuffer collects the JSON of one row. With escapes, a row may be six times as long as what it stores, and parsing
// copies it several times. So the buffer follows how much the text will store, and stops keeping one that no node takes.
type jsonBuffer struct {
	keepsAll bool // only one field is stored, so the others may be of any size

	chunks [][]byte // a growing slice would take several times the row's length
	length int

	content           int // at most what the text stores: it counts no indentation, and one byte for an escape
	inString, escaped bool
}

// add appends a copy of chunk. It returns lines.ErrTooLong if the row may be endless.
func (b *jsonBuffer) add(chunk []byte) error {
	b.length += len(chunk)
	switch {
	case b.length > lines.MaxBytes:
		return lines.ErrTooLong
	case b.isTooLarge():
		b.chunks = nil
	default:
		b.measure(chunk)
		b.chunks = append(b.chunks, bytes.Clone(chunk))
	}
	return nil
}

func (b *jsonBuffer) isTooLarge() bool { return b.content > maxContentBytes && !b.keepsAll }

func (b *jsonBuffer) measure(chunk []byte) {
	for _, c := range chunk {
		switch {
		case b.escaped:
			b.escaped = false
			if c == 'u' {
				b.content -= len("0000")
			}
			continue
		case c == '\\':
			b.escaped = true
		case c == '"':
			b.inString = !b.inString
		case c <= ' ' && !b.inString:
			continue
		}
		b.content++
	}
}

// finish returns the text that ends with last, or errTooLarge, or lines.ErrTooLong. A text of one chunk is not copied.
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
	return bytes.Join(b.chunks, nil), nil
}
