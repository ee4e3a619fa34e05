package importfile

import (
	"bufio"
	"cmp"
	"fmt"
	"io"
	"slices"
	"strings"
	"unicode/utf8"

	"pipelinedht/cmd/internal/english"
	"pipelinedht/httpapi/record"
)

// table reads CSV and TSV. Every cell is stored as a string, because CSV does not say whether 007 or 1,234 is a number.
type table struct {
	*header
	columns                    []string // the names under which the cells are stored
	key, value, ttl, mediaType int      // column indexes; -1 if absent
	padded                     bool     // each separator of the header is followed by a space

	object []byte // the last row's JSON
}

// endOfFileMark is Ctrl-Z, which Windows appends when it joins files by "copy *.csv all.csv".
const endOfFileMark = "\x1a"

// newTable validates a header and locates its columns. Without o.Key, the columns must be key, value, and optionally
// ttl and type.
func newTable(h *header, o *Options) (*table, error) {
	t := &table{header: h, key: findName(h.names, cmp.Or(o.Key, "key")), mediaType: -1}
	t.padded = !o.Verbatim && len(h.names) > 1 && h.leadingSpaces >= len(h.names)-1
	if err := t.nameColumns(o); err != nil {
		return nil, err
	}

	if o.Key == "" {
		t.value = findName(h.names, "value")
		t.ttl = findName(h.names, "ttl")
		t.mediaType = findName(h.names, "type")
		hasOthers := slices.ContainsFunc(t.unusedColumns(), func(name string) bool { return name != "" })
		if t.value < 0 || hasOthers {
			return nil, errNeedsKey(h.names)
		}
		return t, nil
	}

	var valueErr, ttlErr error
	t.value, valueErr = t.findColumn(o.Value)
	t.ttl, ttlErr = t.findColumn(o.TTL)
	return t, cmp.Or(valueErr, ttlErr)
}

func (t *table) nameColumns(o *Options) error {
	seen := make(map[string]bool)
	for i, name := range t.names {
		switch {
		case name == "": // such as the index that pandas writes
			name = fmt.Sprint("column ", i+1)
		case o.Verbatim:
			name = t.cells[i]
		}

		switch {
		case !utf8.ValidString(name):
			return lineErrorf(t.line, "%w", errNotUTF8)
		case seen[name]:
			return lineErrorf(t.line, "two columns are called %.80q: rename one", name)
		}
		seen[name] = true
		t.columns = append(t.columns, name)
	}
	return nil
}

// findColumn returns the column that a flag names, or -1 if the flag is not given.
func (t *table) findColumn(name string) (int, error) {
	if name == "" {
		return -1, nil
	}
	i := findName(t.names, name)
	if i < 0 {
		return i, fmt.Errorf("the table has no column %.80q (it has %s)", name, listNames(t.names))
	}
	return i, nil
}

// unusedColumns returns the names of the columns that are not stored.
func (t *table) unusedColumns() (names []string) {
	for i, name := range t.names {
		if t.value >= 0 && !slices.Contains([]int{t.key, t.value, t.ttl, t.mediaType}, i) {
			names = append(names, name)
		}
	}
	return names
}

func (t *table) read(in *bufio.Reader, o *Options, emit func(Row) error) error {
	s := &csvScanner{lineReader: newLineReader(in), options: o, separator: t.separator, padded: t.padded}
	titles, err := s.skipTo(t.line)
	if err != nil {
		return err
	}
	first, err := s.scan()
	if err != nil {
		return err
	}
	t.reportHeader(&first, titles, o)

	var last Row
	for {
		row, err := s.scan()
		if err == io.EOF {
			reportTotals(&last, o)
			return nil
		}
		if err != nil {
			return err
		}

		t.reportDialect(&row, o)
		if t.skips(&row, o) {
			continue
		}

		last = Row{Line: row.line}
		last.Op.Record, last.Err = t.record(&row, o)
		if last.Err == nil {
			t.reportChanges(&row, last.Op.Key, o)
		}
		if err := emit(last); err != nil {
			return err
		}
	}
}

// skips reports whether to skip a row: it is empty, or is a repeated header or Ctrl-Z from concatenating files.
func (t *table) skips(row *csvRow, o *Options) bool {
	switch {
	case filledWidth(row.cells) == 0:
		return true
	case o.Verbatim:
		return false
	case t.isHeader(row.cells):
		o.leaveOut(unitLine, 1)
		o.warnf("line %d repeats the header, and is not imported: if it is data, add --verbatim", row.line)
		return true
	}
	return len(row.cells) == 1 && row.cells[0] == endOfFileMark
}

func (t *table) isHeader(cells []string) bool {
	return len(cells) > t.key && strings.TrimSpace(cells[t.key]) == t.names[t.key] && slices.Equal(trimCells(cells), t.names)
}

func (t *table) record(row *csvRow, o *Options) (r record.Record, err error) {
	cells := row.cells
	switch {
	case row.err != nil:
		return r, row.err
	case slices.ContainsFunc(cells, func(cell string) bool { return !utf8.ValidString(cell) }):
		return r, errNotUTF8
	case len(cells) < len(t.names):
		return r, fmt.Errorf("the row has %s, but the header has %d", english.Count(len(cells), "cell", "cells"), len(t.names))
	case !t.fits(cells):
		return r, fmt.Errorf("the row has %d cells, but the header has %d: a cell with %q in it needs quotes", len(cells), len(t.names), t.separator)
	case t.value < 0 && escapedLength(cells) > MaxValueBytes:
		return r, errTooLarge
	}

	r.Key = cells[t.key]
	if !o.Verbatim {
		r.Key = strings.TrimSpace(r.Key)
	}
	if err := checkKey(t.names[t.key], r.Key, o); err != nil {
		return r, err
	}

	if t.value < 0 {
		r.Value = t.jsonObject(cells)
		r.Type = jsonType
	} else {
		r.Value = []byte(cells[t.value])
	}

	if t.mediaType >= 0 {
		r.Type = strings.TrimSpace(cells[t.mediaType])
	}
	if t.ttl >= 0 {
		r.TTL, err = parseTTL(strings.TrimSpace(cells[t.ttl]), o)
	}
	return r, err
}

// jsonObject returns the row as a JSON object, valid until the next call.
func (t *table) jsonObject(cells []string) []byte {
	text := append(t.object[:0], '{')
	for i, name := range t.names {
		if name != "" || cells[i] != "" {
			text = append(appendString(text, t.columns[i]), ':')
			text = append(appendString(text, cells[i]), ',')
		}
	}
	text[len(text)-1] = '}'
	t.object = text
	return text
}
