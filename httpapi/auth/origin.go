package auth

import "strings"

// CanonicalOrigin returns a valid CORS origin as browsers send it: in lower case, and without a final slash or the
// scheme's default port.
func CanonicalOrigin(origin string) string {
	origin = strings.ToLower(strings.TrimSuffix(origin, "/"))
	scheme, _, _ := strings.Cut(origin, "://")
	defaultPort := map[string]string{"http": ":80", "https": ":443"}[scheme]
	return strings.TrimSuffix(origin, defaultPort)
}
