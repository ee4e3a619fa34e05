package main

import (
	"context"
	"errors"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"pipelinedht/cmd/internal/status"
	"pipelinedht/httpapi/client"
)

// The client fails over between the nodes of --addr only for keys. So the choice of a node depends on what a command
// is about:
//
//	keys           the client chooses. It causes a warning if all given nodes have left their cluster
//	the cluster    the first node that responds and has not left
//	one node       the first node, with a warning if there are more

// connect is remote.withClient for a command. It chooses the node as that command needs it.
func (p *program) connect(cmd *cobra.Command, r *remote, body func(context.Context, *client.Client) error) error {
	return r.withClient(cmd.Context(), func(ctx context.Context, c *client.Client) error {
		addresses, _ := r.addresses() // withClient has checked them
		switch {
		case len(addresses) == 1:
			if isAboutKeys(cmd) {
				p.warnIfLeft(ctx, c)
			}
		case isAboutOneNode(cmd):
			p.warnf("this command is about one node, so it goes to the first address: %s", c.Address())
		case isAboutKeys(cmd):
			p.warnIfAllLeft(ctx, addresses)
		default:
			c = p.firstResponding(ctx, addresses)
			defer c.Close()
		}
		return body(ctx, c)
	})
}

func isAboutKeys(cmd *cobra.Command) bool {
	return cmd.GroupID == keysGroup || cmd.Name() == "backup" || cmd.Name() == "restore"
}

func isAboutOneNode(cmd *cobra.Command) bool {
	switch cmd.Name() {
	case "join", "ready":
		return true
	case "leave":
		return cmd.Flags().NArg() == 0
	case "keys":
		local, _ := cmd.Flags().GetBool("local")
		return local
	}
	return false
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
func (p *program) warnIfLeft(ctx context.Context, c *client.Client) {
	if hasLeft(probe(ctx, c)) {
		p.warnLeft(c.Address())
	}
}

// warnIfAllLeft is warnIfLeft for several nodes, of which the client skips those that have left as long as there is
// another.
func (p *program) warnIfAllLeft(ctx context.Context, addresses []string) {
	if !slices.ContainsFunc(addresses, func(address string) bool { return !hasLeft(probeAddress(ctx, address)) }) {
		p.warnLeft("each given node")
	}
}

func (p *program) warnLeft(node string) {
	p.warnf("warning: %s has left its cluster, so its keys are its own. Name another node with --addr. "+
		"To use this one alone: dht leave --alone", node)
}

func hasLeft(notReady *client.Error) bool {
	return notReady != nil && strings.Contains(notReady.Detail, status.Left)
}

func probeAddress(ctx context.Context, address string) *client.Error {
	c := client.New(address)
	defer c.Close()
	return probe(ctx, c)
}

// firstResponding returns a client whose first node is the first that responds and has not left. If there is none,
// the order stays.
func (p *program) firstResponding(ctx context.Context, addresses []string) *client.Client {
	first := slices.IndexFunc(addresses, func(address string) bool {
		notReady := probeAddress(ctx, address)
		return notReady == nil || (notReady.Status != 0 && !hasLeft(notReady))
	})
	if first > 0 {
		p.warnf("no response from a member at %s, so this goes to %s", strings.Join(addresses[:first], ", "), addresses[first])
		addresses = slices.Concat(addresses[first:], addresses[:first])
	}
	return client.New(addresses[0], addresses[1:]...)
}
