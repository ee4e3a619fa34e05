package importfile

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"regexp"
	"slices"

	"pipelinedht/httpapi/record"
)

var (
	// arrayStart tells a JSON array from a title such as "[INFO] keys".
	arrayStart = regexp.MustCompile(`^\[\s*($|[{\["\]])`)
	// commentedJSON is JSON after comments, or in the code fence of a page that it was copied from.
	commentedJSON = regexp.MustCompile("^((//|/\\*|#|```).*\\s+)+(\\{|\\[\\s*\\{)")
)

// detect chooses the reader for a text.
func detect(h head, o *Options) (Format, reader, error) {
	text := bytes.TrimSpace(h.text)
	switch {
	case len(text) == 0 && h.whole && o.Key != "":
		return "", nil, errors.New("the file is empty")
	case o.Format == Records, len(text) == 0, o.Format == "" && o.Key == "" && hasRecords(h):
		return Records, readRecords, nil
	case o.Format == Map:
		return Map, readMap, nil
	case o.Format == Env:
		return Env, readEnv, nil
	}
	if err := rejectBinary(h.text); err != nil {
		return "", nil, err
	}
	switch {
	case o.Format == CSV, o.Format == TSV, o.Separator != 0:
		return detectTable(h, o)
	case text[0] == '{':
		return detectObject(h, o)
	case o.Format == JSON, arrayStart.Match(text), text[0] == '[' && json.Valid(firstLine(text)):
		return JSON, readJSON, nil
	case hasObjectLine(h) && (o.Key != "" || !h.whole): // rows below a title; or records may follow
		return Records, readRecords, nil
	case commentedJSON.Match(text):
		return "", nil, fmt.Errorf("the file starts with %.40q: JSON has no comments or code fences, so remove them", firstLine(text))
	case hasObjectLine(h):
		return Records, readRecords, nil
	}
	switch statement := firstStatement(text); {
	case statement == nil: // only comments so far
		return Records, readRecords, nil
	case o.Key == "" && (envAssignment.Match(statement) && !separatorLine.Match(statement) || iniSection.Match(statement)):
		return Env, readEnv, nil
	}
	format, read, err := detectTable(h, o)
	if errors.Is(err, errUnknownFormat) && !h.whole { // records may follow
		return Records, readRecords, nil
	}
	return format, read, err
}

// hasRecords reports whether earlier releases, which knew no other format, would import something from the head.
// They refuse a file by its first line only, and skip any other line that is not a record.
func hasRecords(h head) bool {
	isFirst := true
	for line := range bytes.Lines(h.text) {
		text := bytes.TrimSpace(line)
		if len(text) == 0 {
			continue
		}
		if isCut := !h.whole && !bytes.HasSuffix(line, []byte("\n")); isCut {
			return !isFirst && text[0] == '{'
		}
		if _, err := record.ParseOperation(line); err == nil || isFirst && errors.Is(err, record.ErrNotLines) {
			return err == nil
		}
		isFirst = false
	}
	return false
}

// hasObjectLine reports whether a line is a JSON object, and no array or object has started above it.
func hasObjectLine(h head) bool {
	for line := range bytes.Lines(h.text) {
		if line = bytes.TrimSpace(line); bytes.HasPrefix(line, []byte("{")) || arrayStart.Match(line) {
			return bytes.HasPrefix(line, []byte(`{"`)) && json.Valid(line)
		}
	}
	return false
}

// detectObject decides what a text is that starts with a JSON object: the first of many rows, a map, or a wrapper
// around an array of rows.
func detectObject(h head, o *Options) (Format, reader, error) {
	first := outlineObject(h)
	isRow := first.hasSibling || isRecord(first.names)
	if o.Key != "" {
		isRow = first.hasSibling || first.list == "" || findName(first.names, o.Key) >= 0
	}
	switch {
	case isRow && first.isLine:
		return Records, readRecords, nil
	case isRow:
		return JSON, readJSON, nil
	case o.Key != "":
		return JSON, readWrappedArray, nil
	case first.list != "":
		return "", nil, fmt.Errorf("the member %.80q is an array of objects. If each is a row, name the field that has its key with --key FIELD; "+
			"if each member of the file is a key, add --format map", first.list)
	case slices.ContainsFunc(first.names, isID):
		return "", nil, fmt.Errorf("the file is one object, with %s. If it is a row, %s; if each member is a key, add --format map",
			listNames(first.names), keyAdvice(first.names))
	}
	return Map, readMap, nil
}

// outline describes the first JSON object of a text, as far as the head has it.
type outline struct {
	names      []string
	list       string // the first member that is an array of objects
	isLine     bool   // it has one line to itself
	hasSibling bool   // more text follows it
}

func outlineObject(h head) (o outline) {
	s := newJSONScanner(h.reader())
	_, _ = s.peek() // skips empty lines
	firstLine := s.line
	err := s.eachMember(func(name string, _ int) error {
		if o.names = append(o.names, name); o.list == "" && s.atArrayOfObjects() {
			o.list = name
		}
		_, err := s.value()
		return err
	})
	lastLine := s.line
	if err != nil { // the reader reports it, if it is not just the end of the head
		o.isLine = lastLine == firstLine
		o.hasSibling = o.isLine && bytes.ContainsRune(bytes.TrimSpace(h.text), '\n')
		return o
	}
	_, err = s.peek()
	o.hasSibling = err == nil
	o.isLine = lastLine == firstLine && (!o.hasSibling || s.line > lastLine)
	return o
}

func firstLine(text []byte) []byte {
	if end := bytes.IndexAny(text, "\r\n"); end >= 0 {
		return text[:end]
	}
	return text
}

// firstStatement returns the first line that is neither empty nor a comment, or nil.
func firstStatement(text []byte) []byte {
	for line := range bytes.FieldsFuncSeq(text, func(r rune) bool { return r == '\r' || r == '\n' }) {
		// A table's first column may be called "#".
		if line = bytes.TrimSpace(line); len(line) > 0 && (line[0] != '#' || len(line) > 1 && bytes.IndexByte(separators, line[1]) >= 0) {
			return line
		}
	}
	return nil
}
