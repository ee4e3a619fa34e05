//go:build unix

// Package embedded runs a node inside a Go program. It is the node that dht serve runs, and can be in a cluster with
// such nodes. Use it through package pipelinedht/httpapi/client, at Node.Addr. For tests, see package embeddedtest.
//
// A node leaves its process alone: it handles no signals, never exits, and changes neither the garbage collector's
// settings nor resource limits. It has its own HTTP server and metrics. Any number of nodes can run in one process.
//
// The package needs Unix. docs/guides/embedding.md has more.
package embedded

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"strconv"
	"time"

	"pipelinedht/cmd/internal/node"
	"pipelinedht/partition/admin"
)

// Config configures a node. The zero Config is a standalone node in memory, on a free loopback port.
//
// Errors and logs call each setting by its flag of dht serve, which is given here in parentheses.
type Config struct {
	// Name is the node's unique name in its cluster (--name). By default it is the name stored in DataDir, or else
	// made from the address.
	Name string
	// Listen is the host:port for clients and other nodes (--host, --port). Port 0 picks a free one. The default is
	// 127.0.0.1:0. Any host but a loopback address needs both Secret and TokensFile.
	Listen string
	// Advertise is the host:port at which others reach the node, if that is not Listen (--advertise). It is required
	// if Listen stands for all addresses, as ":9876" does.
	Advertise string
	// DataDir is the data directory, which is created if needed (--data-dir). Without one, the data is in memory, and
	// lost at Close.
	DataDir string
	// Join has the host:port of nodes of the cluster to join (--join). Without any, a new node starts a cluster.
	Join []string
	// BootstrapExpect has the nodes that a new cluster waits for, so that one which starts empty and cut off does not
	// serve alone: their names with commas between them, or their number (--bootstrap-expect). Start them concurrently.
	BootstrapExpect string
	// ClusterLabel names the deployment. Nodes with different labels refuse each other (--cluster-label).
	ClusterLabel string
	// Secret authenticates and encrypts the connections between nodes (DHT_SECRET). It has at least 16 bytes, and is
	// the same on all.
	Secret string
	// TokensFile has the clients' tokens and permissions (--tokens). Without it, any client may do anything.
	TokensFile string
	// Logger gets the node's log, until it has stopped. The default is slog.Default(). It is called in the
	// background, and while it blocks, lines are dropped and counted.
	Logger *slog.Logger
}

// Node is a running node. Its methods are safe for concurrent use.
type Node struct {
	addr string
	stop context.CancelFunc
	done chan struct{}
	err  error // set before done is closed
}

// readyPollInterval is how often Start checks whether the node is ready.
const readyPollInterval = 10 * time.Millisecond

// Start starts a node, and waits until it is ready for clients. ctx bounds only this wait. After an error, nothing is
// left running.
//
// A member of a cluster is ready only with a quorum, and waits for one until ctx is done. So give ctx a deadline, and
// start the nodes of a stopped cluster concurrently.
func Start(ctx context.Context, cfg Config) (*Node, error) {
	n, err := start(ctx, cfg)
	if err != nil {
		return nil, fmt.Errorf("start a node: %w", err)
	}
	return n, nil
}

func start(ctx context.Context, cfg Config) (*Node, error) {
	nodeConfig, err := cfg.forNode()
	if err != nil {
		return nil, err
	}
	inner, err := node.Open(ctx, nodeConfig)
	if err != nil {
		return nil, err
	}

	running, stop := context.WithCancel(context.Background())
	n := &Node{addr: inner.Address(), stop: stop, done: make(chan struct{})}
	go func() {
		defer close(n.done)
		n.err = node.WaitAndClose(running, inner, node.DefaultShutdownTimeout, func() {})
	}()

	for {
		expired := ctx.Err()
		notReady := inner.Started()
		if notReady == nil {
			return n, nil
		}
		if expired != nil {
			return nil, errors.Join(fmt.Errorf("%w: %w", expired, notReady), n.Close())
		}

		select {
		case <-ctx.Done(): // the next round has the latest reason
		case <-inner.Done():
			return nil, n.Close()
		case <-time.After(readyPollInterval):
		}
	}
}

// Addr returns the host:port at which clients and other nodes reach the node.
func (n *Node) Addr() string { return n.addr }

// Done returns a channel that is closed when the node has stopped, by Close or because it has failed. A node fails if
// it can no longer write or trust its data. Close then returns the cause.
func (n *Node) Done() <-chan struct{} { return n.done }

// Close stops the node, and releases its port, files and goroutines. First the node hands its partitions over to the
// others and finishes its requests, for up to 30 seconds. It stays a member of its cluster.
//
// Close may be called more than once, and always returns the same.
func (n *Node) Close() error {
	n.stop()
	<-n.done
	return n.err
}

// forNode checks each field, and translates c. node.Open checks how the fields go together.
func (c Config) forNode() (node.Config, error) {
	var errs []error
	check := func(field string, err error) {
		if err != nil {
			errs = append(errs, fmt.Errorf("embedded.Config.%s: %w", field, err))
		}
	}

	host, port, err := splitListen(cmp.Or(c.Listen, "127.0.0.1:0"))
	check("Listen", err)
	if c.Name != "" {
		check("Name", admin.CheckName(c.Name))
	}
	if c.Advertise != "" {
		check("Advertise", admin.CheckAddress(c.Advertise))
	}

	var contacts []admin.Contact
	for _, address := range c.Join {
		check("Join", admin.CheckAddress(address))
		contacts = append(contacts, admin.Contact{Address: address})
	}

	founders, err := node.ParseFounders(c.BootstrapExpect)
	check("BootstrapExpect", err)
	if c.ClusterLabel != "" {
		check("ClusterLabel", admin.CheckName(c.ClusterLabel))
	}

	return node.Config{
		Name: c.Name, Host: host, Port: port, Advertise: c.Advertise, NewAddress: port == 0 && c.Advertise == "",
		DataDir: c.DataDir, Join: contacts, Secret: c.Secret, Tokens: c.TokensFile, Logger: c.Logger,
		Founders: founders, ClusterLabel: c.ClusterLabel, QueueLog: true,
	}, errors.Join(errs...)
}

// splitListen parses an address as net.Listen takes it, in which an empty host stands for all addresses.
func splitListen(address string) (host string, port int, err error) {
	host, digits, splitErr := net.SplitHostPort(address)
	number, portErr := strconv.ParseUint(digits, 10, 16)
	if splitErr != nil || portErr != nil {
		return "", 0, fmt.Errorf("%q is not host:port, such as localhost:9876", address)
	}
	return cmp.Or(host, "0.0.0.0"), int(number), nil
}
