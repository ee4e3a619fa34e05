package httpapi

import (
	"net/http"
	"strings"
	"time"
	"unicode/utf8"

	"pipelinedht/httpapi/internal/syntax"
	"pipelinedht/partition"
	"pipelinedht/partition/kv"
)

// isEncoded reports whether a request's body has a content coding, such as gzip. "identity" means none.
func isEncoded(h http.Header) bool {
	for _, line := range h["Content-Encoding"] {
		for coding := range strings.SplitSeq(line, ",") {
			coding = strings.TrimSpace(coding)
			if coding != "" && !strings.EqualFold(coding, "identity") {
				return true
			}
		}
	}
	return false
}

// parseMediaType returns the media type to store with a request body. It ignores the form type that curl sends by
// default with --data.
func parseMediaType(h http.Header) (string, error) {
	if isEncoded(h) {
		return "", httpErrorf(http.StatusUnsupportedMediaType,
			"Content-Encoding is not supported, because values are stored as sent: leave it out, and name the format in Content-Type")
	}

	mediaType := headerText(h.Get("Content-Type"))
	switch {
	case strings.HasPrefix(mediaType, "application/x-www-form-urlencoded"):
		return "", nil
	case strings.HasPrefix(mediaType, "multipart/form-data"): // the value would include the form's boundaries
		return "", httpErrorf(http.StatusUnsupportedMediaType, "multipart forms are not supported: send the value as the body, with curl -T FILE or --data-binary @FILE")
	}
	return replaceC1(mediaType), kv.CheckMediaType(mediaType)
}

// headerText returns a header's value as UTF-8. curl and Go send UTF-8, but fetch and Python send Latin-1.
func headerText(value string) string {
	if utf8.ValidString(value) {
		return value
	}
	letters := make([]rune, len(value))
	for i := range len(value) {
		letters[i] = rune(value[i])
	}
	return string(letters)
}

// replaceC1 replaces the control characters U+0080 to U+009F, which some terminals execute, with '?'. They are not
// rejected, because HTTP allows them in headers and they occur in doubly encoded file names.
func replaceC1(mediaType string) string {
	return strings.Map(func(r rune) rune {
		if r >= 0x80 && r <= 0x9f {
			return '?'
		}
		return r
	}, mediaType)
}

// setContentHeaders sets a value's Content-Type, Content-Security-Policy and Last-Modified.
func setContentHeaders(h http.Header, c partition.Content, stamp partition.Timestamp) {
	h["Content-Type"] = octetStream
	if c.MediaType != "" {
		h["Content-Type"] = []string{c.MediaType}
	}
	if h[securityPolicy] == nil {
		h[securityPolicy] = sandbox
	} else {
		h[securityPolicy] = unframedSandbox
	}
	h["Last-Modified"] = []string{string(syntax.AppendDate(make([]byte, 0, 32), lastModified(stamp)))}
}

// lastModified returns the time of a version. A version may be ahead of the clock, and Last-Modified must not be in
// the future, so the result is capped at now.
func lastModified(stamp partition.Timestamp) time.Time {
	at := time.UnixMicro(int64(stamp))
	now := time.Now()
	if at.After(now) {
		return now
	}
	return at
}
