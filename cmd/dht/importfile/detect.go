package importfile

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"

	"pipelinedht/httpapi/record"
)

// Format detection looks at the first line that is neither empty nor a comment. A bracket means JSON, NAME= means a
// .env file, and anything else means CSV or TSV.
//
// There is one exception, for compatibility: if some line holds a complete record, the format is Records, whatever
// precedes that line. The first releases supported only that format, and skipped the other lines.

// arrayStart matches the start of a JSON array, but not a title such as "[INFO] keys".
var arrayStart = regexp.MustCompile(`^\[\s*($|[{\["\]])`)

// detect determines a file's format from its first bytes and the flags, and returns the parser for that format.
func detect(h head, o *Options) (Format, reader, error) {
	text := bytes.TrimSpace(h.text)
	switch {
	case len(text) == 0 && h.whole && o.Key != "":
		return "", nil, errors.New("the file is empty")
	case o.Format == Env:
		return Env, readEnv, nil
	case len(text) == 0, o.Format == Records && o.Rows == "":
		return Records, readRecords, nil
	case o.Format == Map:
		return Map, readMap, nil
	case o.Format.isTable(), o.Format == "" && o.Header != 0:
		return detectTable(h, o)
	case o.Rows != "" && o.Rows != topLevel:
		return JSON, readWrappedArray, nil
	case o.Separator != 0 && (o.Key != "" || firstRecord(h, o) < 0):
		return detectTable(h, o)
	case text[0] == '{':
		return detectObject(h, o)
	case o.Format == JSON, startsArray(firstLine(text)):
		return JSON, readJSON, nil
	}
	return detectText(h, o)
}

func startsArray(line []byte) bool {
	return arrayStart.Match(line) || (bytes.HasPrefix(line, []byte("[")) && json.Valid(line))
}

// detectText chooses the reader for a text that does not start as JSON.
func detectText(h head, o *Options) (Format, reader, error) {
	statement := firstStatement(h.text)
	isEnv := o.Key == "" && (isAssignment(statement) || iniSection.Match(statement))
	recordAt := firstRecord(h, o)
	switch {
	case isEnv && (recordAt < 0 || isInEnvValue(h, o, recordAt)):
		return Env, readEnv, rejectBinary(h.text)
	// If the sampled start of the file (h) has only comments, JSON records may still follow it.
	case recordAt >= 0, statement == nil && !h.whole:
		return Records, readRecords, nil
	case statement == nil && o.Key == "":
		if commentsMayBeTable(h, o) {
			o.warnf("every line starts with #, so all are read as comments (--format env): if the file is a table, add --key FIELD")
		}
		return Env, readEnv, nil
	}

	format, read, err := detectTable(h, o)
	if errors.Is(err, errUnknownFormat) && !h.whole { // JSON records may follow the sampled start
		return Records, readRecords, nil
	}
	return format, read, err
}

// commentsMayBeTable reports whether a file in which every line starts with # could be CSV. Any text parses as a single
// column, so single-column lines such as "# prose" and "#NAME=value" do not count as headers.
func commentsMayBeTable(h head, o *Options) bool {
	rows, _ := headerCandidates(h, o) // text that fails to parse is not CSV
	return slices.ContainsFunc(rows, func(r *header) bool {
		isComment := strings.HasPrefix(r.names[0], "# ") || strings.Contains(r.names[0], "=")
		return r.fitsData && (len(r.names) > 1 || !isComment)
	})
}

func detectTable(h head, o *Options) (Format, reader, error) {
	if err := rejectBinary(h.text); err != nil {
		return "", nil, err
	}

	found, alternatives, err := findHeader(h, o)
	if err != nil {
		return "", nil, explainNoTable(h, o, err)
	}
	if len(alternatives) > 0 {
		o.warnf("reading the table with %s, but another possible header also has the key column. To use that header, %s",
			found.flags(), adviseOneOf(alternatives, (*header).flags))
	}

	t, err := newTable(found, o)
	if err != nil && isAssignment(firstStatement(h.text)) {
		return "", nil, explainNoTable(h, o, err)
	}
	if found.separator == '\t' {
		return TSV, t.read, err
	}
	return CSV, t.read, err
}

// explainNoTable replaces the error for a missing CSV header if the file looks like another format. The original error
// quotes a line, which in a .env file may contain a password.
func explainNoTable(h head, o *Options, err error) error {
	lines := splitLines(h.text)
	hasVariables := slices.ContainsFunc(lines, isAssignment)
	startsJSON := func(line []byte) bool { return bytes.HasPrefix(line, []byte("{")) || arrayStart.Match(line) }

	switch {
	case errors.Is(err, errUnknownFormat) && !h.whole:
	case errors.Is(err, errDrawnTable): // keep this error: it quotes no input, and names the right flag
	case hasVariables && o.Key != "":
		return fmt.Errorf("the file is not a table with the column %.80q. If it is a .env file, omit --key, "+
			"because the variable names are the keys", o.Key)
	case hasVariables:
		return errors.New("the file has lines such as NAME=value. If it is a .env file, add --format env; if it is a table, add --key FIELD")
	case slices.ContainsFunc(lines, startsJSON):
		return fmt.Errorf("cannot read the file as a table: %w. If the file is JSON, remove its comments, titles and code fences", err)
	}
	return err
}

// firstRecord returns the offset of the first line that can be imported as a row of JSON Lines (the Records format), or
// -1.
func firstRecord(h head, o *Options) int {
	o = o.trial()
	offset := 0
	for line := range bytes.Lines(h.text) {
		text := bytes.TrimSpace(bytes.TrimPrefix(line, []byte(byteOrderMark)))
		isTruncated := !h.whole && !bytes.HasSuffix(line, []byte("\n"))
		switch {
		case o.Key != "" && (arrayStart.Match(text) || string(text) == "{"): // the following lines belong to one JSON value
			return -1
		case !bytes.HasPrefix(text, []byte("{")):
		case o.Key != "":
			if hasField(text, o.Key) {
				return offset
			}
		case isTruncated:
			if len(bytes.TrimSpace(h.text[:offset])) > 0 { // a long first line could also be a JSON map
				return offset
			}
		default:
			if _, err := parseRecord(text, o); err == nil {
				return offset
			}
		}
		offset += len(line)
	}
	return -1
}

// startsMultiline reports whether text starts with a JSON array, or with a JSON value that spans several lines.
func startsMultiline(text []byte) bool {
	first, _, _ := bytes.Cut(bytes.TrimSpace(text), []byte("\n"))
	_, err := record.ParseOperation(first)
	return errors.Is(err, record.ErrNotLines)
}

// isInEnvValue reports whether the line at an offset lies within quotes if the text is read as a .env file.
func isInEnvValue(h head, o *Options, offset int) bool {
	above := head{text: h.text[:offset], whole: true}
	err := readEnv(above.reader(), o.trial(), func(Row) error { return nil })
	return errors.Is(err, errNeverClosed)
}

func isAssignment(line []byte) bool { return envAssignment.Match(line) && !separatorLine.Match(line) }

func firstLine(text []byte) []byte {
	end := bytes.IndexAny(text, "\r\n")
	if end < 0 {
		return text
	}
	return text[:end]
}

// splitLines returns the lines that are not empty.
func splitLines(text []byte) [][]byte {
	return bytes.FieldsFunc(text, func(r rune) bool { return r == '\r' || r == '\n' })
}

// firstStatement returns the first line that is neither blank nor a comment, or nil.
func firstStatement(text []byte) []byte {
	for _, line := range splitLines(text) {
		if !isBlankOrComment(string(line)) {
			return bytes.TrimLeft(bytes.TrimRight(line, " "), blanks)
		}
	}
	return nil
}
