package httpapi

import (
	"net/http"
	"net/netip"
	"net/url"
	"slices"
	"strings"

	"pipelinedht/partition/excerpt"
)

// This file defends against cross-site request forgery (CSRF). Any page can make a browser post a form to a node or
// load /dht/leave as an image, even inside a network that the page's author cannot reach. The rules are:
//
//   - A page may change only the node that served it. The browser reports the page's origin in Sec-Fetch-Site, Origin
//     or Referer. It sends Sec-Fetch-Site only over HTTPS and to localhost.
//   - A browser may not change anything with GET. It can load an image without any of these headers, and some browsers
//     load a URL while the user is still typing it.
//   - A browser must use a host name that belongs to this node. Otherwise evil.example could serve a page and then
//     point its name at this node (DNS rebinding), and the browser would treat both as the same origin.
//
// Cross-origin pages cannot read a node's responses unless CORS allows it (cors.go). Cross-Origin-Resource-Policy and
// frame-ancestors keep them from embedding a response as an image, script, style or frame.
//
// Other clients send none of these headers, and may use any host name.

const securityPolicy = "Content-Security-Policy"

// proxyHostHint tells users how to make nginx or Apache forward the Host header.
const proxyHostHint = "a proxy in front of it must forward Host: proxy_set_header Host $http_host, or ProxyPreserveHost On"

// checkBrowser rejects a browser request that another site may have caused. corsAllowed means that the page's origin is
// allowed.
func (s *Server) checkBrowser(r *http.Request, corsAllowed bool) error {
	changes := r.Method != http.MethodGet && r.Method != http.MethodHead
	if changes && !sameOrigin(r) && !(corsAllowed && hasExplicitCredentials(r)) {
		return httpErrorf(http.StatusForbidden, "a cross-origin request may not change this node "+
			"(to allow your page by CORS, start the node with --allow-origin; "+proxyHostHint+")")
	}
	if name := hostOf(r.Host); !s.isOwnName(name) && !isHealthPath(r.URL.Path) {
		return httpErrorf(http.StatusForbidden, "browsers may not reach this node under the host name %s: use its address, "+
			"or start it with --browser-host %[1]s ("+proxyHostHint+")", excerpt.Of(name))
	}
	return nil
}

// checkLeaveByGet rejects GET /dht/leave from programs that load URLs on their own initiative: browsers, prefetching
// proxies, crawlers and link previews.
func checkLeaveByGet(r *http.Request) error {
	if r.Method == http.MethodGet && (fromBrowser(r.Header) || isSpeculative(r)) {
		return httpErrorf(http.StatusForbidden, "the leave was refused, because a browser, prefetcher or link preview may send this GET "+
			"automatically: use curl or dht leave, or send a POST")
	}
	return nil
}

var (
	// purposeHeaders mark a prefetch, prerender or preview. Only the first is standard.
	purposeHeaders = []string{"Sec-Purpose", "Purpose", "X-Purpose", "X-Moz"}
	// robotAgents are parts of the User-Agent of crawlers and link previews that do not pose as browsers.
	robotAgents = []string{"bot", "crawler", "spider", "preview", "facebookexternalhit", "whatsapp"}
)

// isSpeculative reports whether the headers identify r as a prefetch, crawl or link preview.
func isSpeculative(r *http.Request) bool {
	agent := strings.ToLower(r.UserAgent())
	return slices.ContainsFunc(purposeHeaders, func(name string) bool { return r.Header[name] != nil }) ||
		slices.ContainsFunc(robotAgents, func(part string) bool { return strings.Contains(agent, part) })
}

// sameOrigin reports whether a browser's request comes from a page of this node, or from no page at all.
func sameOrigin(r *http.Request) bool {
	if site := r.Header["Sec-Fetch-Site"]; site != nil {
		return site[0] == "same-origin" || site[0] == "none"
	}

	page := r.Header["Origin"]
	if page == nil {
		page = r.Header["Referer"]
	}
	if page == nil {
		return true
	}

	from, err := url.Parse(page[0]) // "null" if the browser hides the origin
	return err == nil && strings.EqualFold(from.Host, r.Host)
}

// hostOf returns the name or address in a Host header, without port and brackets.
func hostOf(hostport string) string {
	if colon := strings.LastIndexByte(hostport, ':'); colon > strings.LastIndexByte(hostport, ']') {
		hostport = hostport[:colon]
	}
	return strings.Trim(hostport, "[]")
}

// isOwnName reports whether a host name belongs to this node, so that no other site can have it.
func (s *Server) isOwnName(host string) bool {
	host = strings.ToLower(strings.TrimSuffix(host, "."))
	if _, err := netip.ParseAddr(host); err == nil || host == "localhost" || strings.HasSuffix(host, ".localhost") {
		return true
	}

	same := func(name string) bool { return strings.EqualFold(name, host) }
	if same(s.name) || slices.ContainsFunc(s.browserHosts, same) {
		return true
	}

	if m := s.cluster.Ring(); m != nil {
		for _, peer := range m.Peers {
			if same(peer.Name) || same(hostOf(peer.Address)) {
				return true
			}
		}
	}
	return false
}

// isHealthPath reports whether a path is only a health check. Monitoring services send the headers of a browser,
// and may use any host name.
func isHealthPath(path string) bool { return path == "/" || path == "/healthz" || path == "/readyz" }

// rejectBrowser responds with 403 to a browser's request for PeerPath, which is only for connections between nodes.
func rejectBrowser(http.ResponseWriter, *http.Request) error {
	return httpErrorf(http.StatusForbidden, "this path is only for connections between nodes")
}

// hasExplicitCredentials reports whether r is free of ambient credentials. A browser attaches cached Basic credentials
// and client certificates automatically, even to a form posted by another site. A bearer token can come only from a
// script that knows the token.
func hasExplicitCredentials(r *http.Request) bool {
	if shown := r.Header["Authorization"]; shown != nil {
		scheme, _, _ := strings.Cut(shown[0], " ")
		return strings.EqualFold(scheme, "Bearer")
	}
	return r.TLS == nil || len(r.TLS.PeerCertificates) == 0
}

// fromBrowser reports whether a request looks as if a browser had sent it. In some browsers a page can change
// User-Agent and Accept-Language, but not remove them, and no page can set a Sec- header.
func fromBrowser(h http.Header) bool {
	if h["Sec-Fetch-Site"] != nil || h["Origin"] != nil || h["Referer"] != nil {
		return true
	}
	if agent := h["User-Agent"]; agent != nil && strings.HasPrefix(agent[0], "Mozilla/") && !strings.Contains(agent[0], "PowerShell/") {
		return true
	}
	// Accept-Language indicates a browser, except from Node.js and Deno. Node.js sends Sec-Fetch-Mode without
	// Sec-Fetch-Site, whereas browsers send both or neither.
	return h["Accept-Language"] != nil && h["Sec-Fetch-Mode"] == nil && !fromDeno(h)
}

// fromDeno recognizes Deno's fetch, which sends Accept-Language but no Sec- header. It checks Accept-Encoding, because
// a page can forge User-Agent but not Accept-Encoding. Deno offers "gzip,br", whereas a browser that offers br also
// offers deflate.
func fromDeno(h http.Header) bool {
	return h.Get("Accept-Language") == "*" && strings.ReplaceAll(h.Get("Accept-Encoding"), " ", "") == "gzip,br"
}
