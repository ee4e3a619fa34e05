package importfile

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"regexp"
	"slices"
	"strings"
	"unicode/utf8"
)

// A table's separator and header are found together: the header is the row that has the key's column, and the
// separator is the one that makes this name a cell. So commas in the data, and titles, cannot mislead.

var (
	separators = []byte(",;\t|")
	// separatorLine tells Excel the separator.
	separatorLine = regexp.MustCompile(`^"?[sS][eE][pP]=([\t -~])"?$`)
	// ruleLine is the line below the header of a table that is drawn in text, such as |---|:--| or ----+----.
	ruleLine = regexp.MustCompile(`\A(?:.*\n){1,5}[| :]*---+[ :]*[|+][-|+ :]+\r?\n`)

	errUnknownFormat = errors.New("the file is not JSON, a table or a .env file. If it is a table of one column, add --key NAME; " +
		"for another separator than comma, semicolon, tab or |, add --separator")
)

// header is a row that may name a table's columns.
type header struct {
	line      int
	names     []string // trimmed, and without the empty ones at the end
	separator byte
	padded    bool // each separator is followed by a space
}

func detectTable(h head, o *Options) (Format, reader, error) {
	candidates := separators
	switch declared := separatorLine.FindSubmatch(firstLine(h.text)); {
	case o.Separator != 0:
		candidates = []byte{o.Separator}
	case declared != nil:
		candidates = declared[1]
	case o.Format == TSV:
		candidates = []byte("\t")
	}
	var found, guessed header
	var scanErr error
	for _, separator := range candidates {
		rows, err := firstRows(h, separator)
		if len(rows) == 0 {
			scanErr = cmp.Or(scanErr, err)
		}
		keyed := slices.DeleteFunc(slices.Clone(rows), func(r header) bool { return findName(r.names, cmp.Or(o.Key, "key")) < 0 })
		width := usualWidth(rows)
		if best := firstOfWidth(keyed, width); len(best.names) > len(found.names) {
			found = best
		}
		if best := firstOfWidth(rows, width); len(best.names) > len(guessed.names) {
			guessed = best
		}
	}
	switch {
	case len(found.names) == 1 && len(guessed.names) > 1 && strings.IndexByte(o.Key, guessed.separator) >= 0:
		// By another separator the whole header would be one column of this name.
		return "", nil, fmt.Errorf("--key takes one column, and the table has %s", listNames(guessed.names))
	case found.separator == '|' && o.Separator == 0 && ruleLine.Match(h.text):
		return "", nil, errors.New("the table is drawn for reading, as in Markdown or by psql, and its cells are padded: export it as CSV")
	case found.names != nil:
	case guessed.names == nil:
		return "", nil, cmp.Or(scanErr, errors.New("the table has no header"))
	case !utf8.ValidString(strings.Join(guessed.names, ",")):
		return "", nil, lineErrorf(guessed.line, "%w", errNotUTF8)
	case o.Key != "":
		return "", nil, fmt.Errorf("the table has no column %.80q: line %d has %s. A table needs a header that names its columns; "+
			"if these are not split correctly, add --separator", o.Key, guessed.line, listNames(guessed.names))
	case len(guessed.names) < 2:
		return "", nil, errUnknownFormat
	default:
		return "", nil, errNeedsKey(guessed.names)
	}
	t, err := newTable(found, o)
	if found.separator == '\t' {
		return TSV, t.read, err
	}
	return CSV, t.read, err
}

func errNeedsKey(names []string) error {
	advice := keyAdvice(names)
	if findName(names, "key") >= 0 && findName(names, "value") >= 0 {
		advice = "to store only the values, add --key key --value value; to store whole rows, --key key"
	}
	return fmt.Errorf("the file is a table with the columns %s: %s", listNames(names), advice)
}

// firstRows returns the first rows that are not empty, as far as they can be read with the separator.
func firstRows(h head, separator byte) (rows []header, err error) {
	const maxRows = 200
	s := csvScanner{lineReader: newLineReader(h.reader()), separator: separator}
	for len(rows) < maxRows {
		cells, line, err := s.row()
		switch {
		case err == io.EOF, err == errEndOfHead:
			return rows, nil
		case err == errAfterQuote:
			continue
		case err != nil:
			return rows, err
		}
		row := header{line: line, separator: separator, names: trimCells(cells)}
		row.padded = len(row.names) > 1 && s.spacedCells >= len(row.names)-1
		if len(row.names) > 0 {
			rows = append(rows, row)
		}
	}
	return rows, nil
}

// trimCells returns the cells without their surrounding space, and without the empty ones at the end.
func trimCells(cells []string) []string {
	trimmed := make([]string, filledWidth(cells))
	for i := range trimmed {
		trimmed[i] = strings.TrimSpace(cells[i])
	}
	return trimmed
}

// filledWidth returns the number of cells up to the last that is not blank.
func filledWidth(cells []string) int {
	n := len(cells)
	for n > 0 && strings.TrimSpace(cells[n-1]) == "" {
		n--
	}
	return n
}

// usualWidth returns the most frequent width of the rows, and of two such widths the larger.
func usualWidth(rows []header) (usual int) {
	count := make(map[int]int)
	for _, row := range rows {
		width := len(row.names)
		if count[width]++; count[width] > count[usual] || count[width] == count[usual] && width > usual {
			usual = width
		}
	}
	return usual
}

// firstOfWidth returns the first row of at least that width, since a narrower one is a title; or else the first row.
func firstOfWidth(rows []header, width int) header {
	if len(rows) == 0 {
		return header{}
	}
	return rows[max(slices.IndexFunc(rows, func(r header) bool { return len(r.names) >= width }), 0)]
}
