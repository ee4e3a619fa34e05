package importfile

import (
	"bufio"
	"bytes"
	"io"

	"pipelinedht/httpapi/record/lines"
)

// jsonScanner splits a stream of JSON into values, which encoding/json then validates. json.Decoder could do both,
// but it knows no line numbers and no limit on a value.
type jsonScanner struct {
	in   *bufio.Reader
	line int
	text []byte // the last value
}

func newJSONScanner(in *bufio.Reader) *jsonScanner { return &jsonScanner{in: in, line: 1} }

// peek skips white space, and returns the next byte without consuming it.
func (s *jsonScanner) peek() (byte, error) {
	for {
		c, err := s.in.ReadByte()
		switch {
		case err != nil:
			return 0, err
		case c == '\n':
			s.line++
		case c != ' ' && c != '\t' && c != '\r':
			return c, s.in.UnreadByte()
		}
	}
}

// peekInside is peek within an array or object, where the file must not end.
func (s *jsonScanner) peekInside() (byte, error) {
	c, err := s.peek()
	if err == io.EOF {
		err = lineErrorf(s.line, "the file ends in the middle of the JSON: it is truncated")
	}
	return c, err
}

// expect consumes the byte want.
func (s *jsonScanner) expect(want byte) error {
	c, err := s.peekInside()
	if err == nil && c != want {
		err = s.unexpected("'" + string(want) + "'")
	}
	if err == nil {
		_, err = s.in.Discard(1)
	}
	return err
}

func (s *jsonScanner) unexpected(want string) error {
	found, _ := s.in.Peek(20) // fewer bytes will do
	return lineErrorf(s.line, "not JSON from %q on: expected %s", firstLine(found), want)
}

// expectEnd returns an error unless only white space is left.
func (s *jsonScanner) expectEnd() error {
	switch _, err := s.peek(); err {
	case io.EOF:
		return nil
	case nil:
		return s.unexpected("the end of the file")
	default:
		return err
	}
}

// eachItem calls read at each item between the brackets. It allows a comma after the last.
func (s *jsonScanner) eachItem(opening, closing byte, read func() error) error {
	if err := s.expect(opening); err != nil {
		return err
	}
	for needsComma := false; ; needsComma = !needsComma {
		c, err := s.peekInside()
		switch {
		case err != nil:
		case c == closing:
			return s.expect(closing)
		case needsComma:
			err = s.expect(',')
		default:
			err = read()
		}
		if err != nil {
			return err
		}
	}
}

// eachMember calls read at the value of each member of an object. read must consume the value.
func (s *jsonScanner) eachMember(read func(name string, line int) error) error {
	return s.eachItem('{', '}', func() error {
		line := s.line
		if c, _ := s.peek(); c != '"' { // eachItem has seen the byte
			return s.unexpected("a name in double quotes")
		}
		raw, err := s.value()
		if err != nil {
			return err
		}
		decoded, err := unquote(raw)
		if err != nil {
			return lineErrorf(line, "%w", err)
		}
		name := string(decoded)
		if err := s.expect(':'); err != nil {
			return err
		}
		return read(name, line)
	})
}

// atArrayOfObjects reports whether the next value starts as one.
func (s *jsonScanner) atArrayOfObjects() bool {
	if c, _ := s.peek(); c != '[' { // an error recurs when the value is read
		return false
	}
	start, _ := s.in.Peek(256)
	return bytes.HasPrefix(bytes.TrimSpace(start[1:]), []byte("{"))
}

// value returns the next value. It is valid JSON, and may be used until the next call.
func (s *jsonScanner) value() ([]byte, error) {
	if _, err := s.peekInside(); err != nil {
		return nil, err
	}
	s.text = s.text[:0]
	var end valueEnd
	for found := false; !found; {
		if _, err := s.in.Peek(1); err == io.EOF {
			return nil, lineErrorf(s.line, "the value that starts here does not end: the file is truncated, or a quote or bracket is missing")
		} else if err != nil {
			return nil, err
		}
		chunk, _ := s.in.Peek(s.in.Buffered()) // neither this nor Discard reads
		var n int
		if n, found = end.find(chunk); len(s.text)+n > lines.MaxBytes {
			return nil, lineErrorf(s.line, "the value that starts here is %w", lines.ErrTooLong)
		}
		s.text = append(s.text, chunk[:n]...)
		_, _ = s.in.Discard(n)
	}
	if len(s.text) == 0 {
		return nil, s.unexpected("a value")
	}
	line := s.line
	s.line += bytes.Count(bytes.TrimSpace(s.text), []byte("\n"))
	if err := checkJSON(s.text); err != nil {
		return nil, lineErrorf(line, "%w", err)
	}
	return s.text, nil
}

// valueEnd finds the end of a JSON value that may arrive in chunks. It follows only quotes and brackets.
type valueEnd struct {
	depth             int
	inString, escaped bool
}

// find returns how many bytes of the chunk belong to the value, and whether it ends with them.
func (e *valueEnd) find(chunk []byte) (n int, found bool) {
	for i, c := range chunk {
		switch {
		case e.escaped:
			e.escaped = false
		case e.inString:
			e.escaped, e.inString = c == '\\', c != '"'
			if !e.inString && e.depth == 0 || c == '\n' { // no string has a line break, so do not search further
				return i + 1, true
			}
		case c == '"':
			e.inString = true
		case c == '{', c == '[':
			e.depth++
		case e.depth > 0 && (c == '}' || c == ']'):
			if e.depth--; e.depth == 0 {
				return i + 1, true
			}
		case e.depth == 0 && (c <= ' ' || c == ',' || c == '}' || c == ']'):
			return i, true
		}
	}
	return len(chunk), false
}
