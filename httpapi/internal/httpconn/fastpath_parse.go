package httpconn

import (
	"bytes"
	"net/http"
	"net/url"
	"slices"
	"strings"

	"pipelinedht/httpapi/errcode"
	"pipelinedht/httpapi/internal/syntax"
)

// form is the result of parsing a request on the fast path. Only a plain request is served there.
type form uint8

const (
	plain         form = iota
	partial            // supported so far, but incomplete
	unsupported        // only net/http can parse it
	invalidEscape      // the key contains a '%' that is not followed by two hexadecimal digits
)

// notHTTP is net/http's response to input that is not an HTTP request.
const notHTTP = "HTTP/1.1 400 Bad Request\r\nContent-Type: text/plain; charset=utf-8\r\nConnection: close\r\n\r\n400 Bad Request"

// badEscape is the response to an invalid percent-escape in a key. Unlike net/http's bare "400 Bad Request", it
// explains the problem.
const badEscape = "HTTP/1.1 400 Bad Request\r\n" + errcode.Header + ": " + errcode.BadRequest + "\r\n" +
	"Content-Type: text/plain; charset=utf-8\r\nConnection: close\r\nContent-Length: 84\r\n\r\n" +
	"the key has a '%' that is not followed by two hexadecimal digits: write %25 for '%'\n"

const (
	crlf = "\r\n"

	// maxFastHead is the maximum size in bytes of the request line and headers on the fast path. It allows for several
	// kilobytes of cookies.
	maxFastHead = 8 << 10
	// maxSingleDeleteBytes is the largest batch body that the fast path inspects for a single delete. Larger batches go
	// straight to net/http.
	maxSingleDeleteBytes = 1 << 10
	// maxFastAtomicBytes is the largest body of a transaction on the fast path, which reads a body before its handler can
	// wait for memory.
	maxFastAtomicBytes = 16 << 10
)

var plainMethods = []string{
	http.MethodGet, http.MethodPut, http.MethodPost, http.MethodDelete, http.MethodHead, http.MethodPatch,
}

// parse parses the request at the start of f.in into f.request. size is the request's length or, for a partial request,
// the minimum number of bytes needed to continue.
func (f *fastPath) parse() (size int, form form) {
	headSize, form := f.parseHead(f.in[:min(len(f.in), maxFastHead)])
	if form == partial && len(f.in) >= maxFastHead {
		return 0, unsupported
	}
	if form != plain {
		return len(f.in) + 1, form
	}

	size = headSize + f.fields.contentLength
	isBatch := f.request.RequestURI == "/db"
	switch {
	case isBatch && f.fields.contentLength > maxSingleDeleteBytes:
		return 0, unsupported
	case f.fields.contentLength > maxFastAtomicBytes && f.request.RequestURI == "/db?"+syntax.AtomicQuery:
		return 0, unsupported
	case size > len(f.in):
		return size, partial
	case isBatch && !isSingleDelete(f.in[headSize:size]):
		return 0, unsupported
	}
	return size, plain
}

// parseHead parses the request line and the header fields at the start of text, and returns their length.
func (f *fastPath) parseHead(text []byte) (size int, form form) {
	line, rest, form := cutLine(text)
	if form == plain {
		form = f.parseRequestLine(line)
	}
	if form == plain {
		rest, form = f.fields.parse(rest)
	}
	if form != plain {
		return 0, form
	}

	r := f.request
	r.Header = f.fields.header
	r.Host = f.fields.host
	r.ContentLength = int64(f.fields.contentLength)
	r.Close = f.fields.wantsClose
	if r.ProtoMinor == 0 && !r.Close {
		return 0, unsupported
	}
	return len(text) - len(rest), plain
}

// cutLine splits text after its first CR LF. A bare LF or a control character makes the line unsupported.
func cutLine(text []byte) (line, rest []byte, form form) {
	end := bytes.IndexByte(text, '\n')
	switch {
	case end < 0:
		return nil, nil, partial
	case end == 0 || text[end-1] != '\r':
		return nil, nil, unsupported
	}

	line = text[:end-1]
	if slices.ContainsFunc(line, isControl) {
		return nil, nil, unsupported
	}
	return line, text[end+1:], plain
}

func isControl(c byte) bool { return c < ' ' || c == '\x7f' }

func hasPrefix(text []byte, prefix string) bool {
	return len(text) >= len(prefix) && string(text[:len(prefix)]) == prefix
}

func (f *fastPath) parseRequestLine(line []byte) form {
	method, rest, _ := strings.Cut(string(line), " ")
	target, proto, _ := strings.Cut(rest, " ")
	known := slices.Index(plainMethods, method)
	if known < 0 || !isPlainTarget(method, target) {
		return unsupported
	}

	r := f.request
	switch {
	case proto == "HTTP/1.1":
		r.ProtoMinor = 1
	case proto == "HTTP/1.0" && strings.HasPrefix(target, syntax.KeyPrefix):
		r.ProtoMinor = 0 // a response for one key has a Content-Length, so it needs no truncationGuard
	default:
		return unsupported
	}
	r.Method = plainMethods[known]
	r.RequestURI = target
	r.Proto = proto

	f.url.Path, f.url.RawQuery, _ = strings.Cut(target, "?")
	if strings.Contains(f.url.Path, "%") {
		path, err := url.PathUnescape(f.url.Path)
		if err != nil {
			return invalidEscape
		}
		f.url.Path = path
	}
	return plain
}

// isPlainTarget reports whether a request is for a key, a listing, a transaction or a batch.
func isPlainTarget(method, target string) bool {
	switch {
	case strings.Contains(target, "#"), strings.HasSuffix(target, "?"):
		return false
	case strings.HasPrefix(target, syntax.KeyPrefix):
		return true
	case method == http.MethodPost:
		return target == "/db?"+syntax.AtomicQuery || target == "/db"
	}
	return method == http.MethodGet && isPlainListing(target)
}

// isPlainListing reports whether target is a listing or count. It returns false for any parameter that could select a
// watch or snapshot.
func isPlainListing(target string) bool {
	query, ok := strings.CutPrefix(target, "/db?")
	if !ok {
		return false
	}

	for parameter := range strings.SplitSeq(query, "&") {
		name, _, _ := strings.Cut(parameter, "=")
		switch name {
		case "prefix", "after", "before", "reverse", "limit", "delimiter", "values", "count", syntax.CacheBuster:
		default:
			return false
		}
	}
	return true
}

// isSingleDelete reports whether body is a batch of one delete, which is how our clients delete a key. Its response is
// a single write. Other batches need net/http, because they may stream results from a second goroutine.
func isSingleDelete(body []byte) bool {
	const quotesOfTwoMembers = 8 // a third JSON member could override "op"
	isDelete := hasPrefix(body, `{"op":"delete","key`) || hasPrefix(body, `{"op": "delete", "key`)
	isOneLine := bytes.IndexByte(body, '\n') == len(body)-1
	return isDelete && isOneLine && bytes.Count(body, []byte(`"`)) == quotesOfTwoMembers
}
