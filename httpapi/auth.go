package httpapi

import (
	"context"
	"net/http"
	"strings"

	"pipelinedht/httpapi/internal/httpconn"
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
	"/dht/backup":   {kv.ReadKeys, kv.ReadKeys}, // the permission must cover all keys; see kv.Service.Cuts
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
