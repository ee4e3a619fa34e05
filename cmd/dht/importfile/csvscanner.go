package importfile

import (
	"bufio"
	"bytes"
	"errors"
	"io"
)

// lineReader reads text whose lines end in LF, CRLF or CR, and returns each of these as LF.
type lineReader struct {
	in      *bufio.Reader
	line    int // of the next byte
	afterCR bool
}

func newLineReader(in *bufio.Reader) *lineReader { return &lineReader{in: in, line: 1} }

func (r *lineReader) next() (byte, error) {
	c, err := r.in.ReadByte()
	if err == nil && c == '\n' && r.afterCR {
		c, err = r.in.ReadByte()
	}
	if r.afterCR = c == '\r'; r.afterCR || c == '\n' {
		r.line++
		return '\n', err
	}
	return c, err
}

// csvScanner splits a table into rows, by RFC 4180. A quote within a cell that is not quoted is text, as in 5" disk.
//
// encoding/csv allows that only with LazyQuotes, with which a quote that is not closed swallows the following rows
// without an error. It also has no limit on a row, and does not know CR as the end of a line.
type csvScanner struct {
	*lineReader
	separator byte
	padded    bool // spaces after a separator are not part of the cell

	text  []byte // the cells of the row, one after another
	ends  []int  // of each cell in text
	cells []string

	spacedCells int // how many cells of the row start with a space
}

// maxCells is four times the width of Excel's sheets.
const maxCells = 1 << 16

// errAfterQuote affects only its row.
var errAfterQuote = errors.New(`text follows the closing quote of a cell: within quotes, write a quote as ""`)

// The states of a cell.
const (
	unquoted   = iota
	quoted     // between its quotes
	afterQuote // which either closes the cell, or is the first of two
	closed     // in spaces after the closing quote
)

// row returns the next row and its first line, or io.EOF. The slice is valid until the next call.
func (s *csvScanner) row() (cells []string, line int, rowErr error) {
	s.text, s.ends, s.spacedCells, line = s.text[:0], s.ends[:0], 0, s.line
	for state, start := unquoted, 0; ; {
		c, err := s.next()
		switch {
		case err != nil && err != io.EOF:
			return nil, line, err
		case len(s.text) > maxRowBytes, len(s.ends) > maxCells:
			return nil, line, lineErrorf(line, "the row has more than %d MiB or %d cells: is a closing quote missing?", maxRowBytes>>20, maxCells)
		case err != nil && state == quoted:
			return nil, line, lineErrorf(line, "a quote in this row is never closed: the file is truncated, or the quote must be doubled")
		case err != nil && state == unquoted && len(s.text)+len(s.ends) == 0:
			return nil, line, io.EOF
		case state == quoted && c == '"':
			state = afterQuote
		case state == quoted, state == afterQuote && c == '"':
			s.text, state = append(s.text, c), quoted
		case err != nil, c == '\n':
			return s.split(), line, rowErr
		case c == s.separator:
			s.ends, state, start = append(s.ends, len(s.text)), unquoted, len(s.text)
		case state != unquoted && c == ' ':
			state = closed
		case state != unquoted && s.line > line: // the quotes may be paired wrongly, so the rows after this are in doubt
			return nil, line, lineErrorf(line, "a quote in this row is not closed, or one in line %d is not doubled", s.line)
		case state != unquoted:
			s.text, state, rowErr = append(s.text, c), unquoted, errAfterQuote
		case c == '"' && len(bytes.TrimRight(s.text[start:], " ")) == 0:
			s.text, state = s.text[:start], quoted
		case c == ' ' && len(s.text) == start:
			if s.spacedCells++; !s.padded {
				s.text = append(s.text, c)
			}
		default:
			if s.text = append(s.text, c); len(s.ends) == 0 && string(s.text) == byteOrderMark { // of a file that was appended
				s.text = s.text[:0]
			}
		}
	}
}

func (s *csvScanner) split() []string {
	text, start := string(s.text), 0
	s.cells = s.cells[:0]
	for _, end := range s.ends {
		s.cells, start = append(s.cells, text[start:end]), end
	}
	s.cells = append(s.cells, text[start:])
	return s.cells
}
