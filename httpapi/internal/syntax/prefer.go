package syntax

import (
	"net/http"
	"strconv"
	"strings"
	"time"
)

// Preference returns the lower-case value of the named preference in the Prefer header (RFC 7240), or "" if it is
// absent.
func Preference(h http.Header, name string) string {
	for _, line := range h["Prefer"] {
		for part := range strings.SplitSeq(line, ",") {
			preference, _, _ := strings.Cut(part, ";")
			given, value, _ := strings.Cut(preference, "=")
			if strings.EqualFold(strings.TrimSpace(given), name) {
				return strings.ToLower(strings.Trim(value, " \t\"")) // the RFC gives precedence to the first occurrence
			}
		}
	}
	return ""
}

// maxLongPoll is the longest wait. Clients that want to wait longer poll again.
const maxLongPoll = time.Hour

// PreferredWait returns the long-poll timeout from "Prefer: wait=N", or 0 if there is none. An invalid value is
// ignored, as the RFC requires.
func PreferredWait(h http.Header) time.Duration {
	text := Preference(h, "wait")
	if text == "" {
		return 0
	}
	seconds, err := strconv.ParseUint(text, 10, 32)
	if err != nil {
		return 0
	}
	return min(time.Duration(seconds)*time.Second, maxLongPoll)
}
