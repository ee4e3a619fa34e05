package httpapi

import (
	"cmp"
	"context"
	"net/http"
	"strings"

	"pipelinedht/httpapi/internal/httpconn"
	"pipelinedht/httpapi/internal/syntax"
	"pipelinedht/partition/kv"
)

// routePermissions lists the permissions that each route requires. If authentication is enabled, requests for an
// unlisted route are rejected.
var routePermissions = map[string]struct{ get, change kv.Permission }{
	"/":             {kv.Public, kv.Public}, // OPTIONS counts as a change
	"/ui":           {kv.Public, kv.Public},
	"/help":         {kv.Public, kv.Public},
	"/openapi.json": {kv.Public, kv.Public},
	fileRoute:       {kv.Public, kv.Public},
	"/healthz":      {kv.Public, kv.Public},
	"/readyz":       {kv.Public, kv.Public},
	keyRoute:        {kv.ReadKeys, kv.WriteKeys},
	"/db":           {kv.ReadKeys, kv.AnyToken}, // each line of a batch is checked separately
	"/dht/peers":    {kv.AnyToken, kv.AnyToken}, // clients discover the other nodes here
	"/dht/ring":     {kv.AnyToken, kv.AnyToken},
	"/dht/status":   {kv.Metrics, kv.Metrics},
	"/dht/raft":     {kv.Metrics, kv.Metrics},
	"/metrics":      {kv.Metrics, kv.Metrics},
	"/dht/join":     {kv.Membership, kv.Membership},
	"/dht/leave":    {kv.Membership, kv.Membership}, // GET also starts a leave
	"/dht/config":   {kv.AnyToken, kv.Membership},   // GET needs only a token, because /dht/ring also shows the settings
	"/dht/forget":   {kv.Membership, kv.Membership},
	"/dht/recover":  {kv.Membership, kv.Membership},
	"/dht/backup":   {kv.ReadKeys, kv.ReadKeys}, // for the prefix in the query; see kv.Service.Cuts
	overviewRoute:   {kv.AnyToken, kv.AnyToken}, // its status requires Metrics
	clockRoute:      {kv.AnyToken, kv.AnyToken},
	lastBackupRoute: {kv.ReadKeys, kv.ReadKeys}, // DELETE requires Membership; see permissionFor
	PeerPath:        {kv.Public, kv.Public},     // nodes authenticate each other in the transport
	otherRoute:      {kv.Public, kv.Public},     // always an error

	profileIndexRoute: {kv.Membership, kv.Membership},
	profileRoute:      {kv.Membership, kv.Membership},
}

func permissionFor(route, method string) kv.Permission {
	if route == lastBackupRoute && method == http.MethodDelete { // this disables the backup alert until a backup is recorded again
		return kv.Membership
	}
	if method == http.MethodGet || method == http.MethodHead {
		return routePermissions[route].get
	}
	return routePermissions[route].change
}

// callerOf returns the credentials of a request. The token is either a bearer token or the Basic authentication
// password.
func callerOf(service *kv.Service, r *http.Request) kv.Caller {
	if !service.Authenticates() {
		return kv.Caller{}
	}

	header := r.Header["Authorization"]
	c := kv.Caller{Address: r.RemoteAddr, TLS: r.TLS, NumTokens: len(header)}
	if len(header) == 1 {
		scheme, text, _ := strings.Cut(header[0], " ")
		if !strings.EqualFold(scheme, "Bearer") {
			_, text, _ = r.BasicAuth()
		}
		c.Token = strings.TrimSpace(text)
	}

	c.Identity = identityOf(r.Context())
	return c
}

// identityOf returns the Identity that records the authenticated client's name. It prefers the request's own Identity
// to the connection's, and returns nil if ctx has neither.
func identityOf(ctx context.Context) *kv.Identity {
	o, isObserved := ctx.Value(observationKey{}).(*observation)
	if isObserved {
		return &o.identity
	}

	return httpconn.Identity(ctx)
}

func (s *Server) authorize(r *http.Request, need kv.Permission, key string) error {
	return s.service.Authorize(callerOf(s.service, r), need, key)
}

// rejectExpired returns the error for a request that failed because its connection's certificate has expired.
//
// It closes the connection, so that the client presents its renewed certificate. But a client that has none cannot
// connect again. So the connection stays open if a token was last used on it, or if it is from our Go or Python client.
// Those replace it themselves after a renewal, except up to 0.27.0, when they read their certificate only once.
func rejectExpired(w http.ResponseWriter, r *http.Request, err error) error {
	isPython := r.Header["Connection"] == nil && r.UserAgent() == "" && r.Header.Get(clusterHeader) != "" && !httpconn.IsMultiplexed(w)
	if !isPython && r.UserAgent() != syntax.GoClientAgent && !carriesTokens(r) {
		w.Header().Set("Connection", "close")
	}

	if strings.HasPrefix(w.Header().Get("Preference-Applied"), "wait=") { // the client may have renewed it meanwhile
		return httpErrorf(http.StatusServiceUnavailable, "the client certificate has expired during the wait; try again")
	}
	return err
}

// carriesTokens reports whether r's connection last authenticated under another name than that of its certificate.
func carriesTokens(r *http.Request) bool {
	identity := httpconn.Identity(r.Context())
	if identity == nil {
		return false
	}
	name := cmp.Or(identity.Within, identity).Name()
	return name != "" && name != r.TLS.PeerCertificates[0].Subject.CommonName
}
