// Package client is the Go client of PipelineDHT's HTTP API.
//
//	c := client.New("node1:9876", "node2:9876")
//	defer c.Close()
//	version, err := c.Put(ctx, "greeting", []byte("hello"), client.PutOptions{})
//	value, err := c.Get(ctx, "greeting")
//
// Reads and writes are linearizable per key. A [Condition] makes a write conditional; for compare-and-swap,
// take it from [Value.IfUnchanged]. [Client.Atomic] and [Client.Update] change several keys in one transaction.
//
// # Failover
//
// One address is enough, because any node serves every key. Given several, a [Client] fails over to the next node
// when one fails. It also learns the primaries and sends requests straight to them, which saves a hop.
//
// A node that falls silent is noticed within seconds, also during a watch or a wait. Requests that are safe to repeat
// then go to another node, and new ones avoid it. So does the next request after one whose context has ended first.
//
// # Concurrency
//
// Share one Client. Concurrent calls for single keys are merged onto one connection to each node, which costs both sides
// far less. Each keeps its own result, deadline and guarantees, and none waits for company. Calls through an HTTP proxy, or
// to a node before 0.16.0, are not merged. When a node is overloaded, the calls that it could not answer in time wait in
// the Client, and fail with [ErrNotDone] if their context ends there.
//
// # Errors and retries
//
// A failed request returns an [*Error] that says whether it may have taken effect: see [ErrNotDone] and
// [ErrUnknown]. A Client retries a write only if it certainly had no effect, or is idempotent. Otherwise it returns
// ErrUnknown and leaves the decision to its caller. Error.Code tells the reasons apart.
//
// Transactions, adds and conditional writes are made idempotent by a random Idempotency-Key, and so are all puts and
// deletes with [Client.RetryAllWrites]. They are retried for a minute and take effect once, so the failure of a node
// is only a pause. This needs feature level 5, and does not cover Batch or a write with [Condition.Wait].
//
// With a single address, a Client retries only a write with an idempotency key whose outcome is unknown, and in the
// long-running methods: Wait, Lock, Watch, Backup and Restore.
package client

import (
	"crypto/tls"
	"net"
	"net/http"
	"slices"
	"strings"
	"time"
)

// DefaultAddress is where a node listens by default.
const DefaultAddress = "localhost:9876"

// Client sends requests to a cluster. Create one with New. It is safe for concurrent use.
type Client struct {
	// Token is the bearer token, for nodes that require one. New takes it from the environment variable DHT_TOKEN.
	Token string
	// Waits, if not nil, is called when Watch, Backup or Restore is held up, with the reason: a node's error, or
	// that no node responds. They keep retrying for a minute, and a watch for as long as the quorum is lost.
	Waits func(error)
	// RetryAllWrites gives an idempotency key to puts and deletes without a condition, too, so that they are retried
	// when their outcome is unknown. The cluster stores a receipt for each for some minutes, so they cost more.
	RetryAllWrites bool
	// DisableMerging gives each call in flight a connection of its own, with plain HTTP, and holds none back in an overload.
	DisableMerging bool

	scheme     string   // http or https
	address    string   // host:port
	seeds      []string // the addresses passed to New
	http       *http.Client
	clusterID  string // sent in DHT-Cluster; if empty, the topology supplies it, or none is sent
	topology   *topology
	fence      *labelFence
	tlsErr     error         // why the TLS settings could not be loaded
	background bool          // send requests with low priority
	extraRetry time.Duration // how much longer than retryTimeout a long-running operation retries
	wallClock  func() time.Time
	prober     *prober
	dials      *dialCounter
	links      *links
	handoffs   *handoffs

	// toleratesDoubt says that the caller copes with an unknown outcome, so that no write has to wait for a silent node.
	toleratesDoubt bool

	// These are set in a Client for one attempt of a request that can fail over.
	health   *nodeHealth // of its own node
	fallback *topology   // has the other nodes
}

// New returns a Client for the node at address, which is host:port or a URL such as https://host:port. It does not
// connect until the first request. Given more addresses in the same cluster, requests for keys fail over between
// them.
//
// With several addresses, and in Watch, Backup and Restore, the Client also uses nodes that it discovers in the
// cluster. Without TLS the token travels in plaintext, so the Client then sends it only to the addresses given
// here. To use more nodes, list them or use https://. If any address has https://, TLS is used for all.
//
// TLS is configured by environment variables:
//
//   - DHT_CA is a file with the CA that signs the nodes' certificates; the default is the system's CAs. If it is
//     set, host:port means https://host:port.
//   - DHT_CERT and DHT_KEY are files with the client's certificate and key, for mutual TLS.
func New(address string, more ...string) *Client {
	scheme, host := SplitAddress(address)
	seeds := []string{host}
	for _, other := range more {
		otherScheme, host := SplitAddress(other)
		seeds = append(seeds, host)
		if otherScheme == "https" {
			scheme = otherScheme // otherwise that node would get the token in plaintext
		}
	}

	tlsCfg, err := tlsConfig()
	dials := new(dialCounter)
	c := &Client{
		topology:  newTopology(seeds),
		dials:     dials,
		links:     newLinks(),
		handoffs:  newHandoffs(),
		Token:     getenv("DHT_TOKEN"),
		scheme:    scheme,
		address:   host,
		seeds:     seeds,
		fence:     &labelFence{given: seeds},
		tlsErr:    err,
		wallClock: time.Now,
		http: &http.Client{
			Transport: &http.Transport{
				DialContext:           dials.wrap(newDialer().DialContext),
				TLSClientConfig:       tlsCfg,
				MaxIdleConnsPerHost:   idleConnections,
				DisableCompression:    true,
				ExpectContinueTimeout: time.Second,
			},
			CheckRedirect: func(*http.Request, []*http.Request) error {
				return http.ErrUseLastResponse // a node never redirects
			},
		},
	}

	c.prober = newProber(c.http)
	if c.failsOver() {
		c.trackHealth()
	}
	return c
}

// idleConnections is how many connections a Client keeps to each node. With fewer than it has calls in flight, it
// would keep closing some and opening others. The node closes those that stay idle.
const idleConnections = 1024

// urlZone is how a URL escapes the "%" before an IPv6 zone, as in http://[fe80::1%25eth0]:9876 (RFC 6874).
const urlZone = "%25"

// url returns the URL of an escaped path at the Client's own node.
func (c *Client) url(path string) string {
	return c.scheme + "://" + strings.Replace(c.address, "%", urlZone, 1) + path
}

// SplitAddress splits an address, as New accepts it, into its scheme and host:port.
func SplitAddress(address string) (scheme, host string) {
	if scheme, host, found := strings.Cut(address, "://"); found {
		return scheme, strings.Replace(strings.TrimSuffix(host, "/"), urlZone, "%", 1)
	}
	if getenv("DHT_CA") != "" {
		return "https", address
	}
	return "http", address
}

// TLS returns a copy of the Client's TLS configuration, or nil if it does not use TLS.
func (c *Client) TLS() *tls.Config {
	if c.scheme != "https" {
		return nil
	}
	return c.http.Transport.(*http.Transport).TLSClientConfig.Clone()
}

// At returns a Client with the same settings for a single other node, whose address the cluster has reported. It
// returns nil if that would send the token in plaintext to an address that was not passed to New, unless both nodes
// are on this machine. With DHT_CA set, it uses TLS for such an address instead, even if c does not.
//
// If that node has another cluster label than the one that reported it, it refuses all requests.
func (c *Client) At(address string) *Client { return c.at(newTopology([]string{address})) }

// at is At for a topology with one address.
func (c *Client) at(alone *topology) *Client {
	address := alone.addresses[0]
	other := *c
	other.address = address
	other.clusterID = ""
	other.topology = alone

	switch {
	case c.scheme == "https", c.Token == "", hasAddress(c.seeds, address):
	case isLoopback(address) && isLoopback(c.seeds[0]):
	case getenv("DHT_CA") != "":
		other.scheme = "https"
	default:
		return nil
	}
	return &other
}

// Address returns the host:port of the Client's node, or of the first one if it has several.
func (c *Client) Address() string { return c.address }

// String names the Client's nodes. Without it, printing a Client would show its token.
func (c Client) String() string {
	urls := make([]string, len(c.seeds))
	for i, address := range c.seeds {
		urls[i] = c.scheme + "://" + address[strings.LastIndex(address, "@")+1:] // a password is a token, too
	}
	return "client.Client(" + strings.Join(urls, ", ") + ")"
}

// GoString is String, for the verb %#v.
func (c Client) GoString() string { return c.String() }

func hasAddress(addresses []string, address string) bool {
	return slices.ContainsFunc(addresses, func(a string) bool { return strings.EqualFold(a, address) })
}

// isLoopback reports whether traffic to address stays on this machine.
func isLoopback(address string) bool {
	host, _, _ := net.SplitHostPort(address)
	return host == "localhost" || net.ParseIP(host).IsLoopback()
}

// Close closes idle connections, and ends the probes in the background. The Client remains usable.
func (c *Client) Close() {
	c.prober.stop()
	c.links.close()
	c.http.CloseIdleConnections()
}
