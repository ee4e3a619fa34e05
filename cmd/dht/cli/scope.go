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

// Scope says what a command is about, and so which of the nodes in --addr it asks.
type Scope int

const (
	// KeysScope lets the client choose and fail over. It warns if all given nodes have left their cluster.
	KeysScope Scope = iota
	// ClusterScope asks the first node that responds and has not left.
	ClusterScope
	// NodeScope asks the first node, and warns if there are more.
	NodeScope
	// NodeKeysScope is NodeScope for the keys of that node. It also warns if the only given node has left.
	NodeKeysScope
)

// Connect calls body with a client for the node that the scope asks for.
func (p *Program) Connect(cmd *cobra.Command, r *Remote, scope Scope, body func(context.Context, *client.Client) error) error {
	return r.WithClient(cmd.Context(), func(ctx context.Context, c *client.Client) error {
		addresses, _ := r.Addresses() // WithClient has checked them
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
			p.Warnf("this command is about one node, so it goes to the first address: %s", c.Address())
		}

		return body(ctx, c)
	})
}

// probe asks whether a node is ready. It returns the reason why not, or nil. It leaves most of --timeout to the
// command itself.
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

// warnIfLeft warns if the node has left its cluster. It still serves requests, but the cluster sees no write and no
// lock there. Only /readyz tells, which costs a round trip on the connection that the command uses next.
func (p *Program) warnIfLeft(ctx context.Context, c *client.Client, address string) {
	if hasLeft(probe(ctx, c)) {
		p.warnLeft(c.Address(), address)
	}
}

// keysClient returns a client for several nodes. That skips nodes that have left as long as there is another, so
// keysClient warns only if all have. A node that has just let the probe time out comes last: a command cannot learn
// from the one before, so each would spend a short --timeout there.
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
	p.Warnf("warning: %s has left its cluster, so its keys are its own. Name another node with --addr. "+
		"To use this one alone: dht leave --alone --addr %s", who, shell.Quote(address))
}

func hasLeft(notReady *client.Error) bool {
	return notReady != nil && notReady.Code == errcode.LeftCluster
}

func probeAddress(ctx context.Context, address string) *client.Error {
	c := client.New(address)
	defer c.Close()
	return probe(ctx, c)
}

// firstResponding returns a client whose first node is the first that responds and has not left. If there is none,
// the order stays.
func (p *Program) firstResponding(ctx context.Context, addresses []string) *client.Client {
	first := slices.IndexFunc(addresses, func(address string) bool {
		notReady := probeAddress(ctx, address)
		return notReady == nil || (notReady.Status != 0 && !hasLeft(notReady))
	})
	if first > 0 {
		p.Warnf("no response from a member at %s, so this goes to %s", strings.Join(addresses[:first], ", "), addresses[first])
		addresses = slices.Concat(addresses[first:], addresses[:first])
	}
	return client.New(addresses[0], addresses[1:]...)
}
