package syntax

import (
	"net/http"
	"strings"
)

// TraceID returns the trace ID from a W3C traceparent header, which has the form version-traceID-parentID-flags. It
// returns "" if the header is absent, repeated or malformed.
func TraceID(h http.Header) string {
	values := h["Traceparent"]
	if len(values) != 1 {
		return ""
	}

	version, rest, _ := strings.Cut(values[0], "-")
	traceID, rest, _ := strings.Cut(rest, "-")
	parentID, rest, _ := strings.Cut(rest, "-")
	flags, _, hasMoreFields := strings.Cut(rest, "-")

	switch {
	case !isLowerHex(version, 2), !isLowerHex(traceID, 32), !isLowerHex(parentID, 16), !isLowerHex(flags, 2):
		return ""
	case version == "ff", isAllZeros(traceID), isAllZeros(parentID): // the standard defines these values as invalid
		return ""
	case version == "00" && hasMoreFields: // only later versions may append fields
		return ""
	}
	return traceID
}

func isLowerHex(text string, digits int) bool {
	return len(text) == digits && strings.TrimLeft(text, "0123456789abcdef") == ""
}

func isAllZeros(text string) bool { return strings.TrimLeft(text, "0") == "" }
