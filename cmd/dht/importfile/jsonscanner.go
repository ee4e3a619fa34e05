package importfile

import (
	"bufio"
	"bytes"
	"io"

	"pipelinedht/httpapi/record/lines"
)

// jsonScanner splits a JSON stream into values, which encoding/json then validates. json.Decoder could do both, but it
// neither tracks line numbers nor limits a value's size.
type jsonScanner struct {
	in      *bufio.Reader
	line    int
	options *Options
}

func newJSONScanner(in *bufio.Reader, o *Options) *jsonScanner {
	return &jsonScanner{in: in, line: 1, options: o}
}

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

// peekInside is like peek for use inside an array or object, where EOF means that the file is truncated.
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
	found, _ := s.in.Peek(20)                                // fewer bytes will do
	shown := valueSign.Split(string(firstLine(found)), 2)[0] // a password may follow "=" in a .env file
	return lineErrorf(s.line, "invalid JSON at %q: expected %s", shown, want)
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

// eachRow calls read for each top-level object and for each item of a top-level array, until EOF.
func (s *jsonScanner) eachRow(read func() error) error {
	for {
		c, err := s.peek()
		switch {
		case err == io.EOF:
			return nil
		case err != nil:
		case c == '[':
			err = s.eachItem('[', ']', read)
		case c == '{':
			err = read()
		case c == ',':
			err = s.expect(',')
		default:
			err = s.unexpected("an array or an object")
		}
		if err != nil {
			return err
		}
	}
}

// eachItem calls read for each item between the brackets. It allows a trailing comma.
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
		if c, _ := s.peek(); c != '"' { // cannot fail: eachItem has already peeked this byte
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

// atArrayOfObjects reports whether the next value is an array whose first item is an object.
func (s *jsonScanner) atArrayOfObjects() bool {
	if c, _ := s.peek(); c != '[' { // an error recurs when the value is read
		return false
	}
	start, _ := s.in.Peek(256)
	return bytes.HasPrefix(bytes.TrimSpace(start[1:]), []byte("{"))
}

// value returns the next JSON value, validated. The bytes may be overwritten by the scanner's next call. After
// errTooLarge the value has been skipped, and scanning can continue.
func (s *jsonScanner) value() ([]byte, error) {
	if _, err := s.peekInside(); err != nil {
		return nil, err
	}

	line := s.line
	text, err := s.consumeValue()
	switch {
	case err == io.EOF:
		return nil, lineErrorf(line, "the value that starts here does not end: the file is truncated, or a quote or bracket is missing")
	case err == lines.ErrTooLong:
		return nil, lineErrorf(line, "the value that starts here is %w", err)
	case err != nil:
		return nil, err
	case len(text) == 0:
		return nil, s.unexpected("a value")
	}

	if err := checkJSON(text); err != nil {
		return nil, lineErrorf(line, "%w", err)
	}
	return text, nil
}

func (s *jsonScanner) consumeValue() ([]byte, error) {
	buffer := newJSONBuffer(s.options)
	defer buffer.close()

	var end valueEnd
	lineBreaks := 0
	for {
		if _, err := s.in.Peek(1); err != nil {
			return nil, err
		}

		// Neither this Peek nor the Discard below refills the buffer, so chunk stays valid.
		chunk, _ := s.in.Peek(s.in.Buffered())
		n, isLast := end.find(chunk)
		chunk = chunk[:n]
		_, _ = s.in.Discard(n)
		lineBreaks += bytes.Count(chunk, []byte("\n"))

		if isLast {
			if !end.inString { // an unterminated string must not advance the line number
				s.line += lineBreaks
			}
			return buffer.finish(chunk)
		}
		if err := buffer.add(chunk); err != nil {
			return nil, err
		}
	}
}

// skipValue consumes a value that is not stored, and so may be larger than a node accepts.
func (s *jsonScanner) skipValue() error {
	if _, err := s.value(); err != errTooLarge {
		return err
	}
	return nil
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
			e.escaped = c == '\\'
			e.inString = c != '"'
			if (!e.inString && e.depth == 0) || c == '\n' { // a string cannot contain a raw line break
				return i + 1, true
			}
		case c == '"':
			e.inString = true
		case c == '{', c == '[':
			e.depth++
		case e.depth > 0 && (c == '}' || c == ']'):
			e.depth--
			if e.depth == 0 {
				return i + 1, true
			}
		case e.depth == 0 && (c <= ' ' || c == ',' || c == '}' || c == ']'):
			return i, true
		}
	}
	return len(chunk), false
}
