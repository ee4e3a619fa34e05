package cli

import (
	"context"
	"errors"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"pipelinedht/cmd/internal/shell"
	"pipelinedht/httpapi/client"
	"pipelinedht/httpapi/errcode"
)

// Scope determines which of the nodes in --addr a command contacts.
type Scope int

const (
	// KeysScope lets the client choose a node and fail over. It warns if all given nodes have left their cluster.
	KeysScope Scope = iota
	// ClusterScope uses the first node that responds and has not left its cluster.
	ClusterScope
	// NodeScope uses the first node, and warns if --addr lists more.
	NodeScope
	// NodeKeysScope is like NodeScope, for commands that read one node's keys. If --addr names a single node, it also
	// warns if that node has left its cluster.
	NodeKeysScope
)

// Connect calls body with a client for the node that scope selects.
func (p *Program) Connect(cmd *cobra.Command, r *Remote, scope Scope, body func(context.Context, *client.Client) error) error {
	return r.WithClient(cmd.Context(), func(ctx context.Context, c *client.Client) error {
		addresses, _ := r.Addresses() // WithClient has validated the addresses
		switch {
		case len(addresses) == 1:
			if scope == KeysScope || scope == NodeKeysScope {
				p.warnIfLeft(ctx, c, addresses[0])
			}
		case scope == KeysScope:
			c = p.keysClient(ctx, addresses)
			defer c.Close()
		case scope == ClusterScope:
			c = p.firstResponding(ctx, addresses)
			defer c.Close()
		default:
			p.Warnf("this command applies to one node, so it uses the first address: %s", c.Address())
		}

		return body(ctx, c)
	})
}

// probe checks a node's readiness, and returns nil if the node is ready. It uses at most a second, and at most a
// quarter of the remaining --timeout.
func probe(ctx context.Context, c *client.Client) *client.Error {
	timeout := time.Second
	if deadline, ok := ctx.Deadline(); ok {
		timeout = min(timeout, time.Until(deadline)/4)
	}
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	notReady, _ := errors.AsType[*client.Error](c.Ready(ctx))
	return notReady
}

// warnIfLeft warns if the node has left its cluster. Such a node may still serve requests, but its writes and locks are
// invisible to the cluster. Only /readyz reveals this, so the check costs one round trip on a connection that the
// command then reuses.
func (p *Program) warnIfLeft(ctx context.Context, c *client.Client, address string) {
	if hasLeft(probe(ctx, c)) {
		p.warnLeft(c.Address(), address)
	}
}

// keysClient returns a client for several nodes. The client avoids nodes that have left their cluster, so keysClient
// warns only if all of them have left.
//
// If the probe of a node times out, that node moves to the end of the list. Commands share no state, so with a short
// --timeout every command would otherwise time out on the same node.
func (p *Program) keysClient(ctx context.Context, addresses []string) *client.Client {
	var notReady *client.Error
	first := slices.IndexFunc(addresses, func(address string) bool {
		notReady = probeAddress(ctx, address)
		return !hasLeft(notReady)
	})

	switch {
	case first < 0:
		p.warnLeft("each given node", addresses[0])
	case notReady != nil && errors.Is(notReady, context.DeadlineExceeded):
		addresses = slices.Concat(addresses[first+1:], addresses[:first+1])
	}
	return client.New(addresses[0], addresses[1:]...)
}

func (p *Program) warnLeft(who, address string) {
	p.Warnf("warning: %s has left its cluster, so it no longer serves the cluster's data. Name another node with --addr. "+
		"To use the node standalone: dht leave --alone --addr %s", who, shell.Quote(address))
}

func hasLeft(notReady *client.Error) bool {
	return notReady != nil && notReady.Code == errcode.LeftCluster
}

func probeAddress(ctx context.Context, address string) *client.Error {
	c := client.New(address)
	defer c.Close()
	return probe(ctx, c)
}

// firstResponding returns a client that starts with the first node that responds and has not left its cluster. If no
// node qualifies, it starts with a node that fails the TLS handshake, so that the command reports that error instead of
// a cluster that is down. Otherwise the client uses the addresses in the given order.
func (p *Program) firstResponding(ctx context.Context, addresses []string) *client.Client {
	var failures []*client.Error // of the addresses before first
	first := slices.IndexFunc(addresses, func(address string) bool {
		notReady := probeAddress(ctx, address)
		isMember := notReady == nil || (notReady.Status != 0 && !hasLeft(notReady))
		if !isMember {
			failures = append(failures, notReady)
		}
		return isMember
	})

	badTLS := slices.IndexFunc(failures, func(e *client.Error) bool { return IsBadTLS(e) })
	if first < 0 {
		first = badTLS
	} else if badTLS >= 0 {
		p.Warnf("warning: %s: %s", addresses[badTLS], describeRequestError(failures[badTLS]))
	}

	if first > 0 {
		p.Warnf("no response from a member at %s, so this command uses %s", strings.Join(addresses[:first], ", "), addresses[first])
		addresses = slices.Concat(addresses[first:], addresses[:first])
	}
	return client.New(addresses[0], addresses[1:]...)
}
