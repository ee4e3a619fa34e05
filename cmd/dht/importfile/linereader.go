package importfile

import (
	"bufio"
	"io"
)

// lineReader reads text, and normalizes the line endings CRLF and CR to LF.
type lineReader struct {
	in      *bufio.Reader
	line    int    // line number of the next byte
	lineEnd string // the last line ending, before normalization
	err     error  // pending error from peeking past a CR
}

func newLineReader(in *bufio.Reader) *lineReader { return &lineReader{in: in, line: 1} }

func (r *lineReader) next() (byte, error) {
	if r.err != nil {
		return 0, r.err
	}

	c, err := r.in.ReadByte()
	switch c {
	case '\n':
		r.lineEnd = "\n"
	case '\r':
		r.lineEnd = "\r"
		var following []byte
		following, r.err = r.in.Peek(1)
		if string(following) == "\n" {
			r.lineEnd = "\r\n"
			_, r.err = r.in.Discard(1)
		}
	default:
		return c, err
	}

	r.line++
	return '\n', nil
}

// readLine returns the next line without its end, or io.EOF.
func (r *lineReader) readLine() (line []byte, err error) {
	for len(line) <= maxRowBytes {
		c, err := r.next()
		if c == '\n' || (err == io.EOF && len(line) > 0) {
			return line, nil
		}
		if err != nil {
			return nil, err
		}
		line = append(line, c)
	}
	return nil, lineErrorf(r.line, "the line is longer than %d MiB", maxRowBytes>>20)
}

// lineBreak returns the text to store for a line ending inside a value. That is LF unless verbatim is set, because a CR
// there usually comes from an editor or git converting the whole file.
func (r *lineReader) lineBreak(verbatim bool) (text string, changed bool) {
	if verbatim {
		return r.lineEnd, false
	}
	return "\n", r.lineEnd != "\n"
}

const lineBreakWarning = "line %d has a CR within a value, and the line break is stored as LF: to keep the CR, add --verbatim"
