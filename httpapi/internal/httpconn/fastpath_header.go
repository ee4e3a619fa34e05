package httpconn

import (
	"bytes"
	"net/http"
	"slices"
	"strconv"
	"strings"

	"pipelinedht/httpapi/internal/syntax"
	"pipelinedht/partition/kv"
)

// maxFastFields is how many header fields the fast path takes. With maxFastHead it bounds what an idle connection keeps.
const maxFastFields = 64

// fastHeader parses the header fields of a connection's requests, with the same result as net/http.
//
// A client sends mostly the same lines each time, in the same order. So a line is parsed only if it differs from the one
// that was in its place, as a trace id does. Nothing else carries over, since behind a proxy the next request is another
// user's.
type fastHeader struct {
	fields    []headerField
	isDerived bool // the following are up to date with fields

	header        http.Header // handlers must neither change it nor keep it
	host          string
	contentLength int
	wantsClose    bool
}

// headerField is a parsed header line.
type headerField struct {
	line  string // as it arrived, with its line end
	name  string // in canonical form
	value [1]string
}

// parse parses the header fields at the start of text, and returns what follows their empty line.
func (h *fastHeader) parse(text []byte) (rest []byte, form form) {
	count := 0
	for form == plain && !hasPrefix(text, crlf) {
		form = h.parseField(count, text)
		if form == plain {
			text = text[len(h.fields[count].line):]
			count++
		}
	}

	if count < len(h.fields) {
		h.fields = slices.Delete(h.fields, count, len(h.fields))
		h.isDerived = false
	}
	if form != plain {
		return nil, form
	}

	h.isDerived = h.isDerived || h.derive()
	if !h.isDerived {
		return nil, unsupported
	}
	return text[len(crlf):], plain
}

// parseField makes the first line of text the field with index i.
func (h *fastHeader) parseField(i int, text []byte) form {
	switch {
	case i == maxFastFields:
		return unsupported
	case i == len(h.fields):
		h.fields = append(h.fields, headerField{})
	case hasPrefix(text, h.fields[i].line):
		return plain
	}

	line, _, form := cutLine(text)
	if form != plain {
		return form
	}
	colon := bytes.IndexByte(line, ':')
	if colon < 1 {
		return unsupported
	}

	field := &h.fields[i]
	whole := string(text[:len(line)+len(crlf)])
	if !strings.HasPrefix(field.line, whole[:colon+1]) {
		if !isAlphanumericOr("-_.", whole[:colon]) {
			return unsupported
		}
		// Without the copy, the name could keep this line in memory beside a later one.
		field.name = http.CanonicalHeaderKey(strings.Clone(whole[:colon]))
	}

	field.line = whole
	field.value[0] = strings.Trim(whole[colon+1:len(line)], " ")
	h.isDerived = false
	return plain
}

// derive sets all that follows from the fields. It returns false if the request needs net/http.
func (h *fastHeader) derive() bool {
	if h.header == nil {
		h.header = make(http.Header, len(h.fields))
	}
	clear(h.header)
	h.host = ""
	h.contentLength = 0
	h.wantsClose = false

	for i := range h.fields {
		if !h.add(&h.fields[i]) {
			return false
		}
	}

	pragma := h.header["Pragma"]
	if pragma != nil && pragma[0] == "no-cache" && h.header["Cache-Control"] == nil {
		h.header["Cache-Control"] = pragma[:1:1] // as in net/http
	}
	return h.host != "" && syntax.PreferredWait(h.header) == 0
}

// add takes in one field. Those that decide where a request or its connection ends are accepted only in a form that
// nobody can read in two ways. All others are for the handlers to judge.
func (h *fastHeader) add(field *headerField) (ok bool) {
	value := field.value[0]
	earlier := h.header[field.name]
	switch field.name {
	case "Transfer-Encoding", "Trailer", "Expect":
		return false

	case "Host":
		isFirst := h.host == ""
		h.host = value
		return isFirst && value != "" && isAlphanumericOr(".-_:[]", value)

	case "Content-Length":
		length, err := strconv.ParseUint(value, 10, 31)
		if earlier != nil || err != nil || length > kv.SmallValue {
			return false
		}
		h.contentLength = int(length)

	case "Connection":
		options := strings.ToLower(value)
		h.wantsClose = strings.Contains(options, "close")
		if earlier != nil || (h.wantsClose && options != "close") {
			return false
		}
	}

	if earlier == nil {
		h.header[field.name] = field.value[:]
	} else {
		h.header[field.name] = append(earlier, value)
	}
	return true
}

// isAlphanumericOr reports whether text has only ASCII letters, digits and the given punctuation.
func isAlphanumericOr(punctuation, text string) bool {
	for _, c := range []byte(text) {
		switch {
		case 'a' <= c && c <= 'z', 'A' <= c && c <= 'Z', '0' <= c && c <= '9':
		case strings.IndexByte(punctuation, c) < 0:
			return false
		}
	}
	return true
}
