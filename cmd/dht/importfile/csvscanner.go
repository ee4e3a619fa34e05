package importfile

import (
	"bytes"
	"errors"
	"io"
)

// csvScanner splits CSV or TSV into rows, following RFC 4180. It treats a quote inside an unquoted cell, such as an
// inch mark, as literal text.
//
// encoding/csv accepts such quotes only with LazyQuotes, which lets an unclosed quote silently swallow the following
// rows. It also has no row size limit, and does not accept a lone CR as a line ending.
type csvScanner struct {
	*lineReader
	options   *Options
	separator byte
	padded    bool // spaces after a separator are not part of the cell

	row   csvRow
	state cellState
	text  []byte // the cells of the row, one after another
	start int    // offset of the current cell in text
	ends  []int  // end offset of each finished cell in text
}

// csvRow is a parsed row, with details of its syntax for dialect detection and warnings.
type csvRow struct {
	cells []string
	line  int   // the line on which the row starts
	err   error // affects only this row

	hasQuotes        bool
	quotedSeparators int
	lineBreaks       int  // number of line breaks inside cells
	leadingSpaces    int  // number of cells that start with a space, or of dropped spaces if the file is padded
	droppedCR        bool // a CR or CRLF inside a cell was converted to LF
	droppedBOM       bool // a byte-order mark in front of the row was dropped
}

// maxCells limits the cells in a row. It is four times Excel's column limit.
const maxCells = 1 << 16

// nullCell is NULL in the text exports of PostgreSQL and MySQL. It is read as an empty cell, as in their CSV exports.
const nullCell = `\N`

const quoteAdvice = `If quotes are ordinary characters in this file, add --quotes no; if they are escaped as \", add --escapes yes`

var errAfterQuote = errors.New("text follows the closing quote of a cell. " + quoteAdvice)

type cellState int

const (
	unquoted   cellState = iota
	quoted               // inside a quoted cell
	afterQuote           // after a quote that either closes the cell or starts an escaped quote ("")
	closed               // in spaces after the closing quote
)

// scan returns the next row, or io.EOF. The slice of cells is valid until the next call.
func (s *csvScanner) scan() (csvRow, error) {
	s.row = csvRow{cells: s.row.cells[:0], line: s.line}
	s.state = unquoted
	s.text = s.text[:0]
	s.start = 0
	s.ends = s.ends[:0]

	for len(s.text) <= maxRowBytes && len(s.ends) <= maxCells {
		c, err := s.next()
		switch {
		case err == io.EOF && s.state == quoted:
			err = lineErrorf(s.row.line, "a quote in this row is never closed, so the file may be truncated. %s", quoteAdvice)
		case err == io.EOF && s.state == unquoted && len(s.text)+len(s.ends) == 0:
		case err == io.EOF, c == '\n' && s.state != quoted:
			return s.finishRow(), nil
		case err == nil:
			err = s.consume(c)
		}
		if err != nil {
			return csvRow{}, err
		}
	}

	return csvRow{}, lineErrorf(s.row.line, "the row has more than %d MiB or %d cells, so a closing quote may be missing. %s",
		maxRowBytes>>20, maxCells, quoteAdvice)
}

// consume processes a byte that does not end the row.
func (s *csvScanner) consume(c byte) error {
	isInCell := s.state == unquoted || s.state == quoted
	switch {
	case c == '\\' && isInCell && s.options.Escapes == Yes:
		return s.consumeEscape()
	case s.state == quoted && c == '"':
		s.state = afterQuote
	case s.state == quoted, s.state == afterQuote && c == '"':
		s.state = quoted
		s.consumeLiteral(c)
	case c == s.separator:
		s.finishCell()
	case s.state == unquoted:
		s.consumeUnquoted(c)
	case c == ' ':
		s.state = closed
	case s.row.lineBreaks > 0: // the quotes may be mismatched, so later rows cannot be trusted
		return lineErrorf(s.row.line, "a quote in this row is not closed, or a quote in line %d is not doubled. %s", s.line, quoteAdvice)
	default:
		s.state = unquoted
		s.row.err = errAfterQuote
		s.text = append(s.text, c)
	}
	return nil
}

func (s *csvScanner) consumeUnquoted(c byte) {
	cell := s.text[s.start:]
	if c == '"' && s.options.Quotes != No && len(bytes.TrimRight(cell, " ")) == 0 {
		s.state = quoted
		s.row.hasQuotes = true
		s.text = s.text[:s.start]
		return
	}

	if c == ' ' && len(cell) == 0 {
		s.row.leadingSpaces++
		if s.padded {
			return
		}
	}

	s.text = append(s.text, c)
	if len(s.ends) == 0 && string(s.text) == byteOrderMark && !s.options.Verbatim { // from concatenated files
		s.row.droppedBOM = true
		s.text = s.text[:0]
	}
}

// consumeEscape keeps the byte after a backslash from ending the cell. finishRow decodes the escape.
func (s *csvScanner) consumeEscape() error {
	c, err := s.next()
	if err == io.EOF {
		return lineErrorf(s.line, "the file ends in a backslash: it is truncated")
	}
	if c != s.separator && c != '\n' {
		s.text = append(s.text, '\\')
	}
	s.consumeLiteral(c)
	return err
}

// consumeLiteral consumes a byte that is quoted or escaped.
func (s *csvScanner) consumeLiteral(c byte) {
	if c == '\n' {
		lineBreak, changed := s.lineBreak(s.options.Verbatim)
		s.row.lineBreaks++
		s.row.droppedCR = s.row.droppedCR || changed
		s.text = append(s.text, lineBreak...)
		return
	}
	if c == s.separator {
		s.row.quotedSeparators++
	}
	s.text = append(s.text, c)
}

func (s *csvScanner) finishCell() {
	s.state = unquoted
	s.start = len(s.text)
	s.ends = append(s.ends, len(s.text))
}

func (s *csvScanner) finishRow() csvRow {
	s.finishCell()

	text := string(s.text)
	start := 0
	for _, end := range s.ends {
		cell := text[start:end]
		switch {
		case s.options.Escapes != Yes:
		case cell == nullCell:
			cell = ""
		default:
			cell, _ = unescape(cell, allEscapes)
		}
		s.row.cells = append(s.row.cells, cell)
		start = end
	}
	return s.row
}

// skipTo advances to the given line number, and returns how many non-empty lines it skipped.
func (s *csvScanner) skipTo(line int) (skipped int, err error) {
	for s.line < line {
		text, err := s.readLine()
		if err != nil {
			return skipped, err
		}
		if len(bytes.Trim(text, " \t"+string(s.separator))) > 0 && !separatorLine.Match(text) {
			skipped++
		}
	}
	return skipped, nil
}
