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

// maxFastFields is the maximum number of header fields on the fast path. Together with maxFastHead, it bounds the
// memory that an idle connection retains.
const maxFastFields = 64

// fastHeader parses the header fields of a connection's requests, with the same result as net/http.
//
// Clients mostly repeat the same lines in the same order, so a line is parsed only if it differs from the line at that
// position in the previous request, as a trace ID does. No other state is reused, because behind a proxy the next
// request may come from another user.
type fastHeader struct {
	fields    []headerField
	isDerived bool // header, host, contentLength and wantsClose are up to date

	header        http.Header // handlers must not modify or retain this map
	host          string
	contentLength int
	wantsClose    bool
}

type headerField struct {
	line  string // the raw line, including CR LF
	name  string // in canonical form
	value [1]string
}

// parse parses the header fields at the start of text, and returns the input after the blank line that ends them.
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

// parseField parses the first line of text into h.fields[i].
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
		// Clone the name, or it would keep this line in memory after a later request has replaced the line.
		field.name = http.CanonicalHeaderKey(strings.Clone(whole[:colon]))
	}

	field.line = whole
	field.value[0] = strings.Trim(whole[colon+1:len(line)], " ")
	h.isDerived = false
	return plain
}

// derive computes header, host, contentLength and wantsClose from h.fields. It returns false if the request needs
// net/http.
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

// add records one field, or returns false if the request needs net/http. Fields that determine where a request or
// connection ends must be unambiguous. Validating the other fields is left to the handlers.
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
