package tools

import (
	"context"
	"crypto/x509"
	"errors"
	"net"
	"slices"
	"strings"
	"sync"
	"time"

	"pipelinedht/httpapi/client"
)

// verifyProbeTimeout limits the request that checks a node's certificate.
const verifyProbeTimeout = 2 * time.Second

type verifiedNode struct {
	name string
	*client.Client
}

// verifiedNodes are the nodes of a cluster at one moment.
type verifiedNodes struct {
	usable []verifiedNode
	// The number of nodes that are skipped, by reason.
	cleartext   int // the token would travel without TLS
	uncertified int // the certificate matches neither the node's address nor a known host name
}

// findNodes fetches the addresses of all nodes. The address in --addr is always used too, because it may be a load
// balancer.
func (v *verification) findNodes(ctx context.Context, from *client.Client) error {
	ringCtx, cancel := context.WithTimeout(ctx, verifyTimeout)
	defer cancel()
	ring, err := from.Ring(ringCtx)
	if err != nil {
		return err
	}

	addresses := make([]string, len(ring.Peers))
	var probes sync.WaitGroup
	for i, peer := range ring.Peers {
		probes.Go(func() { addresses[i] = v.certifiedAddress(ctx, peer) })
	}
	probes.Wait()

	first := v.seed.At(v.seed.Address()) // pin one address; v.seed would fail over to the others in --addr
	nodes := &verifiedNodes{usable: []verifiedNode{{first.Address(), first}}}
	for i, peer := range ring.Peers {
		switch other := v.seed.At(addresses[i]); {
		case addresses[i] == "":
			nodes.uncertified++
		case strings.EqualFold(addresses[i], v.seed.Address()):
			nodes.usable[0].name = peer.Name
		case other == nil:
			nodes.cleartext++
		default:
			nodes.usable = append(nodes.usable, verifiedNode{peer.Name, other})
		}
	}

	v.nodes.Store(nodes)
	return nil
}

// certifiedAddress returns an address of the peer that matches its certificate, or "". Nodes usually advertise IP
// addresses, while certificates usually list host names. The result is cached, so it stays available while the node is
// down.
func (v *verification) certifiedAddress(ctx context.Context, peer client.Peer) string {
	node := v.seed.At(peer.Address)
	if node == nil || node.TLS() == nil {
		return peer.Address
	}
	if address, known := v.certified.Load(peer.Address); known {
		return address.(string)
	}

	ctx, cancel := context.WithTimeout(ctx, verifyProbeTimeout)
	defer cancel()
	_, err := node.Get(ctx, v.key(0))
	address := peer.Address
	if mismatch, ok := errors.AsType[x509.HostnameError](err); ok {
		address = namedAddress(ctx, peer, v.hosts, mismatch.Certificate, net.DefaultResolver.LookupHost)
	} else if err != nil {
		return address
	}

	if address != "" {
		v.certified.Store(peer.Address, address)
	}
	return address
}

// namedAddress returns the peer's address with a host name that matches cert and resolves to the peer, or "". It tries
// the hosts in --addr, the peer's name, and the peer's name in those hosts' domains. It never takes a name from cert,
// which is unauthenticated, because an attacker could then obtain the token.
func namedAddress(
	ctx context.Context, peer client.Peer, hosts []string, cert *x509.Certificate, lookup func(context.Context, string) ([]string, error),
) string {
	ip, port, _ := net.SplitHostPort(peer.Address)
	names := append(slices.Clone(hosts), peer.Name)
	for _, host := range hosts {
		if _, domain, ok := strings.Cut(host, "."); ok && strings.Contains(domain, ".") {
			names = append(names, peer.Name+"."+domain)
		}
	}

	for _, name := range names {
		if cert.VerifyHostname(name) != nil {
			continue
		}
		if ips, _ := lookup(ctx, name); slices.Contains(ips, ip) {
			return net.JoinHostPort(name, port)
		}
	}
	return ""
}

// hostsOf returns the hosts in the addresses of --addr.
func hostsOf(addresses []string) (hosts []string) {
	for _, url := range addresses {
		_, address := client.SplitAddress(url)
		address, _, _ = strings.Cut(address, "/")
		host, _, _ := net.SplitHostPort(address)
		hosts = append(hosts, host)
	}
	return hosts
}
