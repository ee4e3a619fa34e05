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

// table reads CSV and TSV. Every cell is text: a table does not say whether 007 or 1,234 is a number.
type table struct {
	header
	key, value, ttl, mediaType int // columns; -1 if there is none

	object []byte // the last row's JSON
}

// endOfFileMark is Ctrl-Z, which Windows appends when it joins files by "copy *.csv all.csv".
const endOfFileMark = "\x1a"

// newTable checks a header. Without o.Key, the columns must be those of a record.
func newTable(h header, o *Options) (*table, error) {
	t := &table{header: h, key: findName(h.names, cmp.Or(o.Key, "key")), value: -1, ttl: -1, mediaType: -1}
	seen := make(map[string]bool)
	for i := range h.names {
		switch name := t.columnName(i); {
		case !utf8.ValidString(name):
			return nil, lineErrorf(h.line, "%w", errNotUTF8)
		case seen[name]:
			return nil, lineErrorf(h.line, "two columns are called %.80q: rename one", name)
		default:
			seen[name] = true
		}
	}
	switch {
	case o.Key == "":
		t.value, t.ttl, t.mediaType = findName(h.names, "value"), findName(h.names, "ttl"), findName(h.names, "type")
		for i, name := range h.names {
			if t.value < 0 || name != "" && !slices.Contains([]int{t.key, t.value, t.ttl, t.mediaType}, i) {
				return nil, errNeedsKey(h.names)
			}
		}
	case o.Value != "":
		if t.value = findName(h.names, o.Value); t.value < 0 {
			return nil, fmt.Errorf("the table has no column %.80q, but %s", o.Value, listNames(h.names))
		}
	}
	return t, nil
}

// columnName also names a column that has no name, such as the index that pandas writes.
func (t *table) columnName(i int) string {
	if t.names[i] == "" {
		return fmt.Sprint("column ", i+1)
	}
	return t.names[i]
}

func (t *table) read(in *bufio.Reader, o *Options, emit func(Row) error) error {
	s := csvScanner{lineReader: newLineReader(in), separator: t.separator, padded: t.padded}
	if t.line > 1 {
		o.notef("the header is line %d; the lines above it are not imported", t.line)
	}
	var last Row
	for notedFloat := false; ; {
		cells, line, err := s.row()
		row := Row{Position: Position{Line: line}, Err: err}
		switch {
		case err == io.EOF:
			if isTotal(last.Op.Key) {
				o.notef("line %d has the key %q, and is imported like any row: remove it if it has totals", last.Line, last.Op.Key)
			}
			return nil
		case err != nil && err != errAfterQuote:
			return err
		case line <= t.line, filledWidth(cells) == 0, len(cells) == 1 && cells[0] == endOfFileMark:
			continue
		case t.isHeader(cells):
			o.notef("line %d repeats the header, and is not imported", line)
			continue
		case err == nil:
			row.Op.Record, row.Err = t.record(cells)
		}
		if !notedFloat && strings.HasSuffix(row.Op.Key, ".0") && wholeFloat.MatchString(row.Op.Key) { // it may be a version
			o.notef("line %d has the key %q, which keeps its \".0\": if the column has integers, export them as such", line, row.Op.Key)
			notedFloat = true
		}
		if err := emit(row); err != nil {
			return err
		}
		last = row
	}
}

func (t *table) isHeader(cells []string) bool {
	return len(cells) > t.key && strings.TrimSpace(cells[t.key]) == t.names[t.key] && slices.Equal(trimCells(cells), t.names)
}

func isTotal(key string) bool {
	return slices.Contains([]string{"total", "totals", "grand total", "sum"}, strings.ToLower(strings.TrimSuffix(key, ":")))
}

func (t *table) record(cells []string) (r record.Record, err error) {
	switch {
	case slices.ContainsFunc(cells, func(cell string) bool { return !utf8.ValidString(cell) }):
		return r, errNotUTF8
	case len(cells) < len(t.names):
		return r, fmt.Errorf("the row has %s, but the header has %d; it starts with %.40q",
			english.Count(len(cells), "cell", "cells"), len(t.names), cells[0])
	case filledWidth(cells) > len(t.names):
		return r, fmt.Errorf("the row has %d cells, but the header has %d: a cell with %q in it needs quotes", len(cells), len(t.names), t.separator)
	}
	r.Key = strings.TrimSpace(cells[t.key])
	if err := checkKey(t.names[t.key], r.Key); err != nil {
		return r, err
	}
	if t.value < 0 {
		r.Value, r.Type = t.jsonObject(cells), jsonType
		return r, nil
	}
	r.Value = []byte(cells[t.value])
	if t.mediaType >= 0 {
		r.Type = strings.TrimSpace(cells[t.mediaType])
	}
	if t.ttl >= 0 {
		r.TTL, err = parseTTL(strings.TrimSpace(cells[t.ttl]))
	}
	return r, err
}

// jsonObject returns the row as a JSON object, valid until the next call.
func (t *table) jsonObject(cells []string) []byte {
	text := append(t.object[:0], '{')
	for i, name := range t.names {
		if name != "" || cells[i] != "" {
			text = append(appendString(text, t.columnName(i)), ':')
			text = append(appendString(text, cells[i]), ',')
		}
	}
	text[len(text)-1] = '}'
	t.object = text
	return text
}
