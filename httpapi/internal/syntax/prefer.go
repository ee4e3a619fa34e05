package syntax

import (
	"net/http"
	"strconv"
	"strings"
	"time"
)

// preference returns the value of one preference in Prefer (RFC 7240), in lower case. It returns "" if the
// request does not have it.
func Preference(h http.Header, name string) string {
	for _, line := range h["Prefer"] {
		for part := range strings.SplitSeq(line, ",") {
			preference, _, _ := strings.Cut(part, ";")
			given, value, _ := strings.Cut(preference, "=")
			if strings.EqualFold(strings.TrimSpace(given), name) {
				return strings.ToLower(strings.Trim(value, " \t\"")) // as the RFC says, the first one counts
			}
		}
	}
	return ""
}

// maxLongPoll is the longest wait. Clients that want to wait longer poll again.
const maxLongPoll = time.Hour

// preferredWait returns how long a request is willing to wait, and 0 if it does not wait. As the RFC says, a
// value that cannot be parsed is ignored.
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
