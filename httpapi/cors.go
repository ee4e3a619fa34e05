package httpapi

import (
	"cmp"
	"fmt"
	"net"
	"net/http"
	"net/url"
	"slices"
	"strings"
)

// origins are the allowed origins, in the form that browsers send. nil allows none.
type origins []string

// allOrigins allows the pages of all sites.
const allOrigins = "*"

func newOrigins(texts []string) (o origins) {
	for _, text := range texts {
		if origin, err := parseOrigin(text); err == nil {
			o = append(o, origin)
		}
	}
	return o
}

// CheckOrigin returns nil if a text is an origin, such as https://app.example.com, or "*", which stands for
// all.
func CheckOrigin(text string) error {
	_, err := parseOrigin(text)
	return err
}

// parseOrigin returns an origin in the form that browsers send.
func parseOrigin(text string) (string, error) {
	if text == allOrigins {
		return text, nil
	}
	u, err := url.Parse(strings.ToLower(strings.TrimSuffix(text, "/")))
	switch {
	case err == nil && strings.Contains(u.Host, allOrigins):
		return "", fmt.Errorf("%q has a wildcard in its host name: list each origin in full, or give * alone for all origins", shorten(text))
	case err == nil && strings.ContainsFunc(u.Host, func(c rune) bool { return c > '~' }):
		return "", fmt.Errorf("%q is not ASCII: write the host name in Punycode (xn--), as browsers send it", shorten(text))
	case err != nil || u.Scheme+"://"+u.Host != u.String() || CheckAddress(net.JoinHostPort(u.Hostname(), cmp.Or(u.Port(), "80"))) != nil ||
		strings.HasSuffix(u.Host, ":"):
		return "", fmt.Errorf("%q is not an origin: give one such as https://app.example.com, or * for all origins", shorten(text))
	}
	defaultPort := map[string]string{"http": ":80", "https": ":443"}[u.Scheme]
	return u.Scheme + "://" + strings.TrimSuffix(u.Host, defaultPort), nil
}

// allow reports whether a request comes from a page of an allowed origin, and lets this page read the answer.
func (o origins) allow(w http.ResponseWriter, r *http.Request, route string) bool {
	if route != keyRoute && route != "/db" && route != fileRoute {
		return false
	}
	h := w.Header()
	h.Add("Vary", "Origin") // also where there is none, because a cache may have the answer for another page
	from := r.Header["Origin"]
	if from == nil || !slices.Contains(o, from[0]) && !slices.Contains(o, allOrigins) {
		return false
	}
	h["Access-Control-Allow-Origin"] = from[:1]
	h["Access-Control-Expose-Headers"] = allHeaders
	return true
}

var (
	allHeaders      = []string{"*"}
	allowedHeaders  = []string{"*, Authorization"} // the star does not include it
	allowedMethods  = []string{keyMethods}
	preflightMaxAge = []string{"600"} // seconds for which the browser need not ask again
)

// isPreflight reports whether a browser asks if it may send a request.
func isPreflight(r *http.Request) bool {
	return r.Method == http.MethodOptions && r.Header["Access-Control-Request-Method"] != nil
}

// respondPreflight allows the request that the browser has asked for.
func respondPreflight(w http.ResponseWriter) {
	h := w.Header()
	h["Access-Control-Allow-Methods"], h["Access-Control-Allow-Headers"] = allowedMethods, allowedHeaders
	h["Access-Control-Max-Age"] = preflightMaxAge
	w.WriteHeader(http.StatusNoContent)
}
