package httpapi

import (
	"cmp"
	"context"
	"crypto/sha256"
	"crypto/subtle"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"net/netip"
	"strings"
	"sync"
	"time"

	"pipelinedht/transport/reload"
)

// Access says which clients may do what. A nil Access allows everything to all.
//
// A client shows a token. The file of tokens has a line for each token, with a name for people, the token's
// hash and its rights.
//
//	web  9f86d081884c7d659a2feaa0c55ad015a3bf4f1b2b0b822cd15d6c15b0f00a08  read:users/ write:users/
//	ops  60303ae22b998861bce3b28f33eec1be758a213c86c93c076dbe9f558c11bab9  membership metrics
//
// The file does not reveal the tokens, because they are random and too long to guess (NewToken). Several
// lines may have the same name, so that a token can be replaced while both are valid. A line with "-" in
// place of the hash gives its rights to all clients, also without a token.
//
// With a certificate authority for clients, a certificate is as good as a token. A line with "certificate" in
// place of the hash gives its rights to certificates with that common name. Without a file of tokens, every
// certificate gives all rights.
//
// Each request is checked against the current content of the file. So is each line of a batch, and each part
// of a feed. A line with a mistake gives no rights. An empty or missing file gives no rights either. All
// other lines stay valid, so a token that is removed from the file is invalid, even if another line has a
// mistake. Nodes trust each other, so only the node that the client is connected to checks its rights.
type Access struct {
	cfg  AccessConfig
	file *reload.Files[*grants] // nil if fixed is used
	// fixed has the rights of clients if there is no file.
	fixed *grants

	mu       sync.Mutex
	lasting  map[*lastingRequest]bool
	judgedBy judgement // when all of lasting had their rights
}

// lastingRequest is a request that may take hours, such as a feed. It ends when its client has lost the right
// to it.
type lastingRequest struct {
	r     *http.Request
	need  right
	about string
	end   context.CancelCauseFunc
}

// judgement is what the rights of clients depend on. It has the time, because certificates expire without any
// change of a file.
type judgement struct {
	grants *grants
	tls    *clientTLS
	minute int64
}

// AccessConfig says how clients authenticate. The zero value allows everything to all.
type AccessConfig struct {
	Tokens string // path of the file; "": none
	// Certificate checks the certificates of clients. nil means that they need none.
	Certificate *Certificate
	TLSOnly     bool // clients on other machines have to use TLS
	Logger      *slog.Logger
}

// OpenAccess reads the file of tokens, if there is one.
func OpenAccess(cfg AccessConfig) (a *Access, err error) {
	a = &Access{cfg: cfg, fixed: new(grants), lasting: make(map[*lastingRequest]bool)}
	everything := &token{rights: map[right][]string{readKeys: {""}, writeKeys: {""}, manageMembers: {""}, seeMetrics: {""}}}
	switch {
	case cfg.Tokens != "":
		logger := cmp.Or(cfg.Logger, slog.Default())
		a.file, err = reload.Open(logger, func(files []reload.File, before **grants) (*grants, error) {
			g, err := parseGrants(files, before)
			g.warnOfEmptyToken(logger, cfg.Tokens)
			return g, err
		}, cfg.Tokens)
	case cfg.Certificate != nil:
		a.fixed.certified = everything
	case cfg.TLSOnly:
		a.fixed.all = everything
	default:
		return nil, nil
	}
	return a, err
}

// Fault returns what is wrong with the file of tokens now, nil if nothing is.
func (a *Access) Fault() error {
	if a == nil || a.file == nil {
		return nil
	}
	return a.file.Fault()
}

// EndLost ends the feeds and the waits of clients that have lost the right to them. The owner of the Access
// calls it every second.
func (a *Access) EndLost() {
	if a == nil {
		return
	}
	now := judgement{grants: a.granted(), minute: time.Now().Unix() / 60}
	if a.cfg.Certificate != nil {
		now.tls = a.cfg.Certificate.files.Current()
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	if now == a.judgedBy {
		return
	}
	a.judgedBy = now
	for l := range a.lasting {
		if err := a.allow(l.r, l.need, l.about); err != nil {
			l.end(err)
		}
	}
}

// during calls end if the client loses the right to a request that may take long. The caller calls stop when
// the request is done.
func (a *Access) during(r *http.Request, need right, about string, end context.CancelCauseFunc) (stop func()) {
	if a == nil {
		return nothing
	}
	l := &lastingRequest{r, need, about, end}
	a.mu.Lock()
	a.lasting[l] = true
	a.mu.Unlock()
	if err := a.allow(r, need, about); err != nil { // EndLost may have run just before
		end(err)
	}
	return func() {
		a.mu.Lock()
		defer a.mu.Unlock()
		delete(a.lasting, l)
	}
}

// right is something that a client may do.
type right uint8

const (
	noRight       right = iota // a request that needs this is refused to all clients
	anybody                    // needs no token
	anyToken                   // needs a token, whatever its rights
	readKeys                   // to read keys with a certain prefix
	writeKeys                  // to write keys with a certain prefix
	manageMembers              // to change the membership
	seeMetrics                 // to see the node's metrics and status
)

// needs is the table of rights. For each route it says what a request needs.
var needs = map[string]struct{ get, change right }{
	"/":             {anybody, anybody}, // OPTIONS counts as a change
	"/ui":           {anybody, anybody},
	"/help":         {anybody, anybody},
	"/openapi.json": {anybody, anybody},
	fileRoute:       {anybody, anybody},
	"/healthz":      {anybody, anybody},
	"/readyz":       {anybody, anybody},
	keyRoute:        {readKeys, writeKeys},
	"/db":           {readKeys, anyToken}, // the right to each line of a batch is checked separately
	"/dht/peers":    {anyToken, anyToken}, // clients look there for other nodes
	"/dht/ring":     {anyToken, anyToken},
	"/dht/status":   {seeMetrics, seeMetrics},
	"/dht/raft":     {seeMetrics, seeMetrics},
	"/metrics":      {seeMetrics, seeMetrics},
	"/dht/join":     {manageMembers, manageMembers},
	"/dht/leave":    {manageMembers, manageMembers}, // GET leaves, too
	"/dht/config":   {anyToken, manageMembers},      // /dht/ring shows the settings, too
	"/dht/forget":   {manageMembers, manageMembers},
	"/dht/recover":  {manageMembers, manageMembers},
	PeerPath:        {anybody, anybody}, // nodes prove to each other who they are
	otherRoute:      {anybody, anybody}, // there is nothing
}

// neededFor returns the right that a request to a route needs.
func neededFor(route, method string) right {
	if method == http.MethodGet || method == http.MethodHead {
		return needs[route].get
	}
	return needs[route].change
}

// allow returns nil if the client may do what r asks of a route. Otherwise the error says what it lacks.
// about is the key, or the prefix of all keys, that the request is about. All decisions about rights are made
// here.
func (a *Access) allow(r *http.Request, need right, about string) error {
	if a == nil || need == anybody {
		return nil
	}
	if a.cfg.TLSOnly && !isEncrypted(r) {
		return errPlain
	}
	granted := a.granted()
	if a.file != nil && granted.isEmpty() {
		return faultf(http.StatusUnauthorized, "%w", errNoTokens)
	}
	if granted.all != nil && granted.all.has(need, about) {
		return nil
	}
	t, err := a.find(granted, r)
	if err != nil {
		return faultf(http.StatusUnauthorized, "%w: this needs %s", err, need.of(about))
	}
	if c, ok := r.Context().Value(clientKey{}).(*clientConn); ok {
		c.shown.Store(t)
	}
	if t.has(need, about) {
		return nil
	}
	return faultf(http.StatusForbidden, "%s lacks the permission: it needs %s%s", t.name, need.of(about), t.instead(need, about))
}

// granted returns the rights that are valid now.
func (a *Access) granted() *grants {
	if a.file == nil {
		return a.fixed
	}
	return a.file.Current()
}

// nameOf returns the name of the client's token or certificate. It returns "" if the client has shown none
// that is known.
func (a *Access) nameOf(r *http.Request) string {
	if a == nil {
		return ""
	}
	t, err := a.find(a.granted(), r)
	if err != nil {
		return ""
	}
	return t.name
}

var (
	errNoToken = errors.New("send a token with \"curl -u :TOKEN\" or \"Authorization: Bearer TOKEN\", " +
		"or set DHT_TOKEN for dht")
	errUnknownToken = errors.New("this node does not know the token that was sent")
	errNoTokens     = errors.New("this node refuses all clients, because its tokens file is empty or invalid: see the node's log")
	errTwoTokens    = errors.New("send one token, in one header")
	errNoCert       = errors.New("send a client certificate with \"curl --cert FILE --key FILE\", or set DHT_CERT and DHT_KEY for dht")
	errPlain        = faultf(http.StatusForbidden, "this node requires TLS: use https://, or start it with --plain")
)

// isEncrypted reports whether a request is safe from readers on the network, because it came by TLS or from
// this machine.
func isEncrypted(r *http.Request) bool {
	if r.TLS != nil && r.TLS.HandshakeComplete {
		return true
	}
	from, err := netip.ParseAddrPort(r.RemoteAddr)
	return err == nil && from.Addr().Unmap().IsLoopback()
}

// find returns the token of the client that has sent a request. The time that it takes reveals nothing about
// other tokens. To use it, an attacker would need texts with a certain start of their hash, and these are as
// hard to find as a token.
func (a *Access) find(g *grants, r *http.Request) (*token, error) {
	header := r.Header["Authorization"]
	switch len(header) {
	case 0:
		return a.findCertificate(g, r)
	case 1:
	default:
		return nil, errTwoTokens // a proxy may have judged the other one
	}
	scheme, text, _ := strings.Cut(header[0], " ")
	if !strings.EqualFold(scheme, "Bearer") {
		_, text, _ = r.BasicAuth()
	}
	if text = strings.TrimSpace(text); text == "" { // even if the file has its hash
		return nil, errUnknownToken
	}
	hash := sha256.Sum256([]byte(text))
	t := g.tokens[[8]byte(hash[:])]
	if t == nil || subtle.ConstantTimeCompare(t.hash[:], hash[:]) == 0 {
		return nil, errUnknownToken
	}
	return t, nil
}

// findCertificate is find for a client without a token.
func (a *Access) findCertificate(g *grants, r *http.Request) (*token, error) {
	var name string
	if r.TLS != nil && a.cfg.Certificate != nil && a.cfg.Certificate.Counts(r.TLS) {
		name = r.TLS.PeerCertificates[0].Subject.CommonName
		if g.certified != nil {
			return &token{name: name, rights: g.certified.rights}, nil
		}
	}
	switch {
	case g.certified != nil:
		return nil, errNoCert
	case g.names[name] != nil:
		return g.names[name], nil
	case name != "":
		return nil, fmt.Errorf("the certificate is valid, but the node's tokens file has no line for its common name %q", shorten(name))
	}
	return nil, errNoToken
}
