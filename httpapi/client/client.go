// Package client talks to a node of the hash table over HTTP.
//
// One address is enough, because any node serves every key. With several, a Client goes on at the next node
// when one fails, and soon asks the primary of each key itself, which saves the nodes work. It repeats a
// write only if the write surely had no effect. Otherwise its caller learns that this is unknown, and decides
// what to do. With one address, a Client repeats a request only in Wait and Lock. Any number of goroutines
// may use a Client.
package client

import (
	"crypto/tls"
	"net"
	"net/http"
	"slices"
	"strings"
	"time"
)

// DefaultAddress is where a node listens unless told otherwise.
const DefaultAddress = "localhost:9876"

// Client of one node. Make one with New.
type Client struct {
	// Token identifies the client to nodes that need a token. New takes it from DHT_TOKEN in the environment.
	Token string
	// Waits, if not nil, is called with the reason when Watch, Backup or Restore cannot go on. The reason is
	// the answer of a node, or that no node answers. They try again for a minute.
	Waits func(error)

	scheme    string   // http or https
	address   string   // host:port
	seeds     []string // the addresses that New got
	http      *http.Client
	clusterID string // the cluster that requests name; "": none, or the one that failover knows
	// failover is nil if all requests go to address.
	*failover
	tlsErr     error // the reason if TLS is not possible
	background bool  // nodes may delay the requests for other clients
}

// New returns a Client of the node at address, which is host:port, or a URL such as https://host:port. The
// Client connects when it is first used. With more addresses of the same cluster, requests for keys go on at
// the next node when one fails.
//
// With several addresses, and in Watch, Backup and Restore, the Client also asks other nodes of the cluster,
// whose addresses it learns. Without TLS, others on the network could read the token. So the Client sends it
// only to addresses that are given here. To use more nodes, give more addresses, or use https://. If one
// address is a URL with https://, the Client uses TLS for all of them.
//
// The environment has the settings for TLS. DHT_CA is a file with the authority that signs the nodes'
// certificates. Without it, the authorities of the system are used. With DHT_CA, host:port stands for
// https://host:port. DHT_CERT and DHT_KEY are files with the client's own certificate and key, if nodes need
// one.
func New(address string, more ...string) *Client {
	const idleConnections = 64 // kept open for the next requests
	scheme, host := SplitAddress(address)
	seeds := []string{host}
	for _, other := range more {
		otherScheme, host := SplitAddress(other)
		seeds = append(seeds, host)
		if otherScheme == "https" {
			scheme = otherScheme // or its node would get the token without TLS
		}
	}
	var multi *failover
	if len(seeds) > 1 {
		multi = &failover{addresses: seeds}
	}
	tlsCfg, err := tlsConfig()
	return &Client{
		failover: multi,
		Token:    getenv("DHT_TOKEN"),
		scheme:   scheme,
		address:  host,
		seeds:    seeds,
		tlsErr:   err,
		http: &http.Client{
			Transport: &http.Transport{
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
}

// urlZone stands in a URL for the "%" in front of an IPv6 zone, as in http://[fe80::1%25eth0]:9876 (RFC
// 6874).
const urlZone = "%25"

// SplitAddress returns the scheme and the host:port of an address in the form that New takes.
func SplitAddress(address string) (scheme, host string) {
	if scheme, host, found := strings.Cut(address, "://"); found {
		return scheme, strings.Replace(strings.TrimSuffix(host, "/"), urlZone, "%", 1)
	}
	if getenv("DHT_CA") != "" {
		return "https", address
	}
	return "http", address
}

// TLS returns the settings with which the Client connects to nodes. It returns nil if the Client does not use
// TLS.
func (c *Client) TLS() *tls.Config {
	if c.scheme != "https" {
		return nil
	}
	return c.http.Transport.(*http.Transport).TLSClientConfig.Clone()
}

// At returns a Client like this one for another node, at an address that a node has reported. It returns nil
// if others could read the token on the way there, unless New got this address from its caller. With DHT_CA,
// the token is sent there by TLS, even if this Client does not use TLS.
func (c *Client) At(address string) *Client {
	other := *c
	other.address, other.clusterID, other.failover = address, "", nil
	switch {
	case c.scheme == "https", c.Token == "", slices.ContainsFunc(c.seeds, func(a string) bool { return strings.EqualFold(a, address) }):
	case isLoopback(address) && isLoopback(c.seeds[0]):
	case getenv("DHT_CA") != "":
		other.scheme = "https"
	default:
		return nil
	}
	return &other
}

// Address returns the host:port of the Client's node.
func (c *Client) Address() string { return c.address }

// isLoopback reports whether data that is sent to an address stays on this machine.
func isLoopback(address string) bool {
	host, _, _ := net.SplitHostPort(address)
	return host == "localhost" || net.ParseIP(host).IsLoopback()
}

// Close closes the idle connections. The Client may be used again.
func (c *Client) Close() { c.http.CloseIdleConnections() }
