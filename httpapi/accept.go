package httpapi

import (
	"net/http"
	"strconv"
	"strings"

	"pipelinedht/httpapi/internal/raw"
)

// wantsJSON reports whether a request prefers JSON to plain text. Clients that name neither, as curl and
// browsers do, get text.
func wantsJSON(h http.Header) bool {
	text, _, json := parseAccept(h)
	return json > 0 && json >= text
}

// parseAccept returns the quality, from 0 to 1, that a request gives to plain text, NDJSON and JSON (RFC 9110,
// section 12.5.1).
func parseAccept(h http.Header) (text, lines, json float64) {
	for _, line := range h["Accept"] {
		for part := range strings.SplitSeq(line, ",") {
			kind, params, _ := strings.Cut(part, ";")
			switch strings.ToLower(strings.TrimSpace(kind)) {
			case "application/json", "application/problem+json", "application/*":
				json = max(json, quality(params))
			case "application/x-ndjson", "application/ndjson", "application/jsonl":
				lines = max(lines, quality(params))
			case "text/plain", "text/*":
				text = max(text, quality(params))
			}
		}
	}
	return text, lines, json
}

// wantsRaw reports whether a request accepts raw values in place of NDJSON. Wildcards do not count, because only our
// clients can parse that format.
func wantsRaw(h http.Header) bool {
	for _, line := range h["Accept"] {
		for part := range strings.SplitSeq(line, ",") {
			kind, params, _ := strings.Cut(part, ";")
			if strings.EqualFold(strings.TrimSpace(kind), raw.MediaType) {
				return quality(params) > 0
			}
		}
	}
	return false
}

// wantsEvents reports whether a request asks for server-sent events, as a browser's EventSource does.
func wantsEvents(h http.Header) bool {
	return strings.Contains(strings.ToLower(strings.Join(h["Accept"], ",")), eventStream)
}

// quality returns the q parameter of one media range in an Accept header. It returns 1 if q is absent, and 0 if q is
// not a number from 0 to 1.
func quality(params string) float64 {
	for param := range strings.SplitSeq(params, ";") {
		name, value, _ := strings.Cut(param, "=")
		if strings.EqualFold(strings.TrimSpace(name), "q") {
			q, err := strconv.ParseFloat(strings.TrimSpace(value), 64)
			if err != nil || q < 0 || q > 1 {
				return 0
			}
			return q
		}
	}
	return 1
}
