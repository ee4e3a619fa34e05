package client

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"net"
	"slices"
)

// Direct is like At, for a request that no other node can serve, such as Leave. It also reaches a node that has no
// certificate for its own address, as is usual for a pod:
//
//   - With TLS, the node may have a certificate for the first address passed to New instead.
//   - Without TLS, a Client for localhost reaches a node at any address of this machine.
//
// Close the result after use.
func (c *Client) Direct(address string) *Client {
	ownAddresses, _ := net.InterfaceAddrs() // on error, no node counts as local
	return c.direct(address, ownAddresses)
}

func (c *Client) direct(address string, ownAddresses []net.Addr) *Client {
	source := loopbackSource(address, ownAddresses)
	seeds := c.cluster.pool.seeds
	if c.cluster.home.scheme == "http" && isLoopback(seeds[0]) && source != nil {
		// A node that requires TLS serves plain HTTP only to a client at a loopback address.
		dialer := newDialer()
		dialer.LocalAddr = source
		local, p := c.withOwnPool([]string{address}, "http", address)
		p.transport.DialContext = p.counted(dialer.DialContext)
		return local
	}

	if other := c.At(address); other == nil || other.TLS() == nil {
		return other
	}
	clusterName, _, _ := net.SplitHostPort(seeds[0])
	other, p := c.withOwnPool(seeds, "https", address)
	p.transport.DialTLSContext = p.counted(func(ctx context.Context, network, address string) (net.Conn, error) {
		return dialTLSWithFallback(other.TLS(), clusterName)(ctx, network, address)
	})
	return other
}

// withOwnPool returns a Client for one node, and its new pool, whose transport the caller adjusts.
func (c *Client) withOwnPool(seeds []string, scheme, address string) (*Client, *pool) {
	old := c.cluster.pool
	p := newPool(seeds, old.tlsFiles)
	p.fence = old.fence
	other := c.forNode(p.node(scheme, address))
	other.DisableMerging = true // a multiplexed connection would not use all of the caller's adjustments
	return other, p
}

// loopbackSource returns the loopback address from which to connect to address, or nil if address is not among
// ownAddresses.
func loopbackSource(address string, ownAddresses []net.Addr) *net.TCPAddr {
	host, _, _ := net.SplitHostPort(address)
	ip := net.ParseIP(host)
	isOwn := slices.ContainsFunc(ownAddresses, func(own net.Addr) bool {
		network, ok := own.(*net.IPNet)
		return ok && network.IP.Equal(ip)
	})

	switch {
	case !isOwn:
		return nil
	case ip.To4() == nil:
		return &net.TCPAddr{IP: net.IPv6loopback}
	}
	return &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1)}
}

// dialTLSWithFallback returns a dial function that accepts a certificate for the address, or else for name. The name
// must be one that the user has given: whoever has a certificate for it is trusted with the token anyway.
func dialTLSWithFallback(cfg *tls.Config, name string) dialFunc {
	byAddress := &tls.Dialer{NetDialer: newDialer(), Config: cfg}
	byName := &tls.Dialer{NetDialer: newDialer(), Config: cfg.Clone()}
	byName.Config.ServerName = name
	return func(ctx context.Context, network, address string) (net.Conn, error) {
		conn, err := byAddress.DialContext(ctx, network, address)
		if errors.As(err, new(x509.HostnameError)) {
			return byName.DialContext(ctx, network, address)
		}
		return conn, err
	}
}
