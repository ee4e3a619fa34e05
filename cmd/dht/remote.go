package main

import (
	"context"
	"errors"
	"fmt"
	"net"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"pipelinedht/httpapi"
	"pipelinedht/httpapi/client"
)

// remote is the node that a command talks to.
type remote struct {
	address string        // --addr: one address or a list
	timeout time.Duration // 0: none
	verbose bool          // errors show the request
}

// defaultTimeout is the default of --timeout. It is longer than a node lets a request wait. Commands that move
// data have no timeout by default.
const defaultTimeout = time.Minute

// flags returns the flags that select the node, with timeout as the default of --timeout. If that is 0, the command
// ignores DHT_TIMEOUT: the variable is meant for single requests, and must not cut a backup or a lock short.
func (r *remote) flags(timeout time.Duration) flagGroup {
	variables := "DHT_ADDR, DHT_TIMEOUT"
	if timeout == 0 {
		variables = "DHT_ADDR"
	}
	g := newFlagGroup("Node to talk to (or " + variables + " in the environment; DHT_TOKEN is your token)")
	g.StringVar(&r.address, "addr", client.DefaultAddress, "`ADDRESS` host:port or https://host/path; separate several with commas")
	g.durationVar(&r.timeout, "timeout", "", timeout, "`TIME` how long to wait for the response; 0s: no limit")
	g.bindEnv()
	g.BoolVar(&r.verbose, "verbose", false, "show the request behind an error")
	if timeout == 0 {
		g.Lookup("timeout").Annotations = nil
	}
	return g
}

// addresses returns the entries of --addr as URLs for client.New.
func (r *remote) addresses() ([]string, error) {
	all, err := r.parseAddresses()
	if err != nil && mayHoldToken(r.address) {
		err = fmt.Errorf("%w: %w--addr: %w", errUsage, errFlag, errTokenInAddress)
	}
	return all, err
}

// mayHoldToken reports whether an invalid address has a URL's user information or query, so that no message may
// quote it.
func mayHoldToken(address string) bool { return strings.ContainsAny(address, "@?") }

var errTokenInAddress = errors.New("an address has no user, password or query: give host:port, and put a token into DHT_TOKEN")

func (r *remote) parseAddresses() (all []string, err error) {
	for _, entry := range splitList(r.address) {
		scheme, rest := client.SplitAddress(entry)
		host, path, _ := strings.Cut(rest, "/") // a proxy may serve a node under a path
		if isURL := path != "" || strings.Contains(entry, "://"); isURL {
			host = withDefaultHostPort(host, urlPorts[scheme])
		} else {
			host = withDefaultHostPort(host, defaultPort)
		}
		if err := httpapi.CheckAddress(host); err != nil {
			return nil, fmt.Errorf("%w: %w--addr: %w", errUsage, errFlag, err)
		}
		all = append(all, strings.TrimSuffix(scheme+"://"+host+"/"+path, "/"))
		if first, _ := client.SplitAddress(all[0]); scheme != first || urlPorts[scheme] == "" {
			return nil, fmt.Errorf("%w: %w--addr %s: give host:port, or https://host:port for each node", errUsage, errFlag, r.address)
		}
	}
	if all == nil {
		return nil, fmt.Errorf("%w: %w--addr %q names no node: give host:port", errUsage, errFlag, r.address)
	}
	return all, nil
}

var (
	defaultHost, defaultPort, _ = net.SplitHostPort(client.DefaultAddress)
	urlPorts                    = map[string]string{"http": "80", "https": "443"}
)

// withDefaultHostPort completes an address that is only a port or only a host.
func withDefaultHostPort(address, port string) string {
	switch {
	case httpapi.CheckAddress(net.JoinHostPort(defaultHost, address)) == nil:
		return net.JoinHostPort(defaultHost, address)
	case httpapi.CheckAddress(address+":"+port) == nil:
		return address + ":" + port
	case strings.HasPrefix(address, ":"):
		return defaultHost + address
	}
	return address
}

// withClient calls body with a client for the node, and a context that --timeout or a signal cancels.
func (r *remote) withClient(ctx context.Context, body func(context.Context, *client.Client) error) error {
	addresses, err := r.addresses()
	if err != nil {
		return err
	}
	if r.timeout < 0 {
		return fmt.Errorf("%w: %w--timeout %v: give a duration, such as 30s, or 0s for no limit", errUsage, errFlag, r.timeout)
	}
	ctx, stop := interruptible(ctx)
	defer stop()
	if r.timeout > 0 {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, r.timeout)
		defer cancel()
	}
	c := client.New(addresses[0], addresses[1:]...)
	defer c.Close()
	return body(ctx, c)
}

// clientCommand sets cmd up as a command that talks to a node, and returns it. It adds the flag groups in own, the
// flags of remote and shell completion, and makes body the command's action.
func (p *program) clientCommand(
	cmd *cobra.Command, timeout time.Duration, body func(context.Context, *client.Client, []string) error, own ...flagGroup,
) *cobra.Command {
	var node remote
	addFlagGroups(cmd, append(own, node.flags(timeout))...)
	p.registerCompletion(cmd, &node)
	cmd.RunE = p.runE(func(cmd *cobra.Command, args []string) error {
		return p.connect(cmd, &node, func(ctx context.Context, c *client.Client) error { return body(ctx, c, args) })
	})
	return cmd
}

// retryReporter returns a callback for Client.Waits that prints why a command is retrying.
func (p *program) retryReporter(progress *progress) func(error) {
	return func(err error) {
		progress.clear()
		p.warnf("retrying for up to a minute: %s", describeError(err, false))
	}
}
