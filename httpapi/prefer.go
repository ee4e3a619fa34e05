package httpapi

import (
	"net/http"
	"strings"
)

// preference returns the value of one preference in Prefer (RFC 7240), in lower case. It returns "" if the
// request does not have it.
func preference(h http.Header, name string) string {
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
