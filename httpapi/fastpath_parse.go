package httpapi

import (
	"bytes"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"

	"pipelinedht/httpapi/errcode"
	"pipelinedht/partition/kv"
)

// form is how the fast path classifies a request.
type form uint8

const (
	plain         form = iota
	partial            // plain so far, but incomplete
	unsupported        // only net/http can parse it
	invalidEscape      // its key has a '%' without two hexadecimal digits
)

// notHTTP is net/http's response to what is no request.
const notHTTP = "HTTP/1.1 400 Bad Request\r\nContent-Type: text/plain; charset=utf-8\r\nConnection: close\r\n\r\n400 Bad Request"

// badEscape is the response to an invalidEscape. That of net/http is a bare "400 Bad Request", which does not
// explain the '%'.
const badEscape = "HTTP/1.1 400 Bad Request\r\n" + errcode.Header + ": " + errcode.BadRequest + "\r\n" +
	"Content-Type: text/plain; charset=utf-8\r\nConnection: close\r\nContent-Length: 84\r\n\r\n" +
	"the key has a '%' that is not followed by two hexadecimal digits: write %25 for '%'\n"

var (
	plainMethods = []string{http.MethodGet, http.MethodPut, http.MethodPost, http.MethodDelete, http.MethodHead}
	// plainHeaders affect neither a request's framing nor its connection, except for those that parseHead checks.
	plainHeaders = []string{
		"Host", "User-Agent", "Accept", "Accept-Encoding", "Content-Length", "Content-Type", "Connection", "Authorization",
		"If-Match", "If-None-Match", "Dht-Ttl", "Dht-Cluster", "Prefer", "Idempotency-Key", "Dht-Idempotency",
	}
)

// parse parses the request at the start of f.in. size is its length, or, if it is partial, the fewest bytes that
// are needed to continue.
func (f *fastPath) parse() (size int, form form) {
	line, rest, form := cutLine(f.in)
	if form != plain {
		return len(f.in) + 1, form
	}
	if form := f.parseTarget(line); form != plain {
		return 0, form
	}

	if f.head == nil || !bytes.HasPrefix(rest, f.head) {
		if form := f.parseHead(rest); form != plain {
			return len(f.in) + 1, form
		}
	}

	size = len(f.in) - len(rest) + len(f.head) + f.length
	if size > len(f.in) {
		return size, partial
	}
	return size, plain
}

// cutLine cuts the first line off a head.
func cutLine(text []byte) (line, rest []byte, form form) {
	end := bytes.IndexByte(text, '\n')
	switch {
	case end < 0 && len(text) >= fastBuffer:
		return nil, nil, unsupported
	case end < 0:
		return nil, nil, partial
	case end == 0 || text[end-1] != '\r':
		return nil, nil, unsupported
	}

	line = text[:end-1]
	if slices.ContainsFunc(line, func(c byte) bool { return c < ' ' || c > '~' }) {
		return nil, nil, unsupported
	}
	return line, text[end+1:], plain
}

// parseTarget parses the request line.
func (f *fastPath) parseTarget(line []byte) form {
	method, line, _ := bytes.Cut(line, []byte(" "))
	target, proto, _ := bytes.Cut(line, []byte(" "))
	known := slices.IndexFunc(plainMethods, func(m string) bool { return m == string(method) })
	isListing := string(method) == http.MethodGet && isPlainListing(target)
	isPlainTarget := isListing || bytes.HasPrefix(target, []byte(keyPrefix)) || string(target) == "/db?"+atomicQuery
	if known < 0 || string(proto) != "HTTP/1.1" || !isPlainTarget || bytes.IndexByte(target, '#') >= 0 {
		return unsupported
	}

	r := f.request
	r.Method = plainMethods[known]
	r.RequestURI = string(target)
	path, query, hasQuery := strings.Cut(r.RequestURI, "?")
	if hasQuery && !isListing && (r.Method != http.MethodPost || !isPlainQuery(query)) {
		return unsupported
	}

	f.url.Path = path
	f.url.RawQuery = query
	if strings.Contains(path, "%") {
		path, err := url.PathUnescape(path)
		if err != nil {
			return invalidEscape
		}
		f.url.Path = path
	}
	return plain
}

// isPlainListing reports whether a target is a listing or count, and certainly no watch or snapshot.
func isPlainListing(target []byte) bool {
	query, ok := bytes.CutPrefix(target, []byte("/db?"))
	if !ok {
		return false
	}

	for parameter := range bytes.SplitSeq(query, []byte("&")) {
		name, _, _ := bytes.Cut(parameter, []byte("="))
		switch string(name) {
		case "prefix", "after", "limit", "delimiter", "values", "count":
		default:
			return false
		}
	}
	return true
}

// isPlainQuery reports whether a query is like the one of an add, such as add=1&ttl=1.5.
func isPlainQuery(query string) bool {
	return query != "" && !strings.ContainsFunc(query, func(c rune) bool {
		return (c < 'a' || c > 'z') && (c < '0' || c > '9') && !strings.ContainsRune("=&-.", c)
	})
}

// parseHead parses the headers at the start of text.
func (f *fastPath) parseHead(text []byte) form {
	f.head = nil
	header := make(http.Header)
	rest := text
	for {
		line, after, form := cutLine(rest)
		if form != plain {
			return form
		}
		rest = after
		if len(line) == 0 {
			break
		}

		name, value, _ := bytes.Cut(line, []byte(": "))
		known := slices.IndexFunc(plainHeaders, func(h string) bool { return strings.EqualFold(h, string(name)) })
		if known < 0 || len(value) == 0 || value[0] == ' ' || value[len(value)-1] == ' ' || header[plainHeaders[known]] != nil {
			return unsupported
		}
		header[plainHeaders[known]] = []string{string(value)}
	}

	length := 0
	if given := header["Content-Length"]; given != nil {
		n, err := strconv.ParseUint(given[0], 10, 31)
		if err != nil || n > kv.SmallValue {
			return unsupported
		}
		length = int(n)
	}

	host := header["Host"]
	connection := header["Connection"]
	switch {
	case host == nil || !isPlainHost(host[0]), connection != nil && !strings.EqualFold(connection[0], "keep-alive"), preferredWait(header) > 0:
		return unsupported
	}

	delete(header, "Host")
	f.request.Host = host[0]
	f.request.Header = header
	f.request.ContentLength = int64(length)
	f.head = slices.Clone(text[:len(text)-len(rest)])
	f.length = length
	return plain
}

// isPlainHost reports whether a Host header has only characters of names, addresses and ports.
func isPlainHost(host string) bool {
	return !strings.ContainsFunc(host, func(c rune) bool {
		return (c < 'a' || c > 'z') && (c < 'A' || c > 'Z') && (c < '0' || c > '9') && !strings.ContainsRune(".-_:[]", c)
	})
}
