package tools

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"net/http"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"pipelinedht/cmd/dht/cli"
	"pipelinedht/cmd/dht/loadgen"
	"pipelinedht/cmd/dht/term"
	"pipelinedht/cmd/internal/shell"
	"pipelinedht/httpapi/client"
	"pipelinedht/httpapi/errcode"
	"pipelinedht/partition"
)

const benchHelp = `Generate load on a running cluster, and report throughput and latency. Each connection waits for a response before it
sends its next request (closed loop). The connections are spread over the nodes in --addr.

The test keys have a random prefix, which is printed at the start. They are deleted at the end, even after Ctrl-C. A second
Ctrl-C skips this cleanup, and you can delete the keys later with --remove.

Latencies include only successful requests. Failed requests are counted by status.`

const (
	defaultBenchKeys      = 10_000
	defaultBenchDataBytes = 256 << 20 // caps the default of --keys for large values
	maxConnections        = 4096      // a node's default limit
	maxBenchKeys          = 1_000_000_000
)

// benchPrefix matches the key prefixes that dht bench generates, so that --remove cannot delete other keys.
var benchPrefix = regexp.MustCompile(`^bench-[0-9a-f]{12}$`)

// bench is one run of dht bench.
type bench struct {
	program     *cli.Program
	node        cli.Remote
	duration    time.Duration
	connections int
	readPercent int
	valueSize   cli.SizeFlag
	keys        int
	zipf        float64
	allNodes    bool
	progress    bool
	remove      string

	prefix    string // keys start with prefix + "-"
	client    *client.Client
	ring      *client.Ring
	addresses []string // the nodes that receive load
}

func Bench(p *cli.Program) *cobra.Command {
	b := bench{program: p, valueSize: 100}
	cmd := &cobra.Command{
		Use:     "bench",
		Short:   "Measure the throughput and latency of a running cluster",
		Long:    benchHelp,
		Example: `dht bench --time 30s --connections 100 --reads 50`,
		Args:    cli.Operands(0, 0),
	}
	cli.AddFlagGroups(cmd, b.group(), b.node.Flags(cli.DefaultTimeout))

	cmd.RunE = p.RunE(func(cmd *cobra.Command, _ []string) error {
		if err := b.validate(cmd.Flags()); err != nil {
			return err
		}
		if !cmd.Flags().Changed("progress") {
			b.progress = term.IsTerminal(p.Stderr)
		}

		if err := p.Connect(cmd, &b.node, cli.ClusterScope, b.findNodes); err != nil {
			return err
		}

		ctx, stop := cli.Interruptible(cmd.Context())
		defer stop()
		if b.remove != "" {
			b.prefix = b.remove
			return b.removeKeys(ctx)
		}
		b.prefix = fmt.Sprintf("bench-%012x", rand.Uint64()>>16)
		return b.run(ctx)
	})
	return cmd
}

func (b *bench) group() cli.FlagGroup {
	g := cli.NewFlagGroup("Flags")
	g.TimeVar(&b.duration, "time", "t", 10*time.Second, "`TIME` how long to send requests")
	g.IntVarP(&b.connections, "connections", "c", 64, "`N` connections, each with one request at a time")
	g.IntVar(&b.readPercent, "reads", 95, "`PERCENT` share of GETs; the other requests are PUTs")
	g.Var(&b.valueSize, "value", "`SIZE` size of each value")
	g.IntVar(&b.keys, "keys", 0, fmt.Sprintf("`N` number of keys (default %d, or fewer to stay within 256MiB)", defaultBenchKeys))
	g.Float64Var(&b.zipf, "zipf", 0,
		fmt.Sprintf("`S` exponent of the keys' Zipf distribution, such as %v; 0 is uniform", loadgen.YCSBSkew))
	g.BoolVar(&b.allNodes, "all-nodes", false, "connect to all nodes, and send each request to its key's primary")
	g.BoolVar(&b.progress, "progress", false, "print progress every second on standard error (default on a terminal)")
	g.StringVar(&b.remove, "remove", "", "`PREFIX` delete an earlier run's keys and exit; requires that run's --keys")
	return g
}

// validate sets the default of --keys, and returns a usage error for the first invalid flag.
func (b *bench) validate(flags *pflag.FlagSet) error {
	if !flags.Changed("keys") {
		b.keys = max(1, min(defaultBenchKeys, defaultBenchDataBytes/max(int(b.valueSize), 1)))
	}

	var problem string
	switch {
	case b.duration <= 0:
		problem = fmt.Sprintf("--time %v: give a duration, such as 30s", b.duration)
	case b.connections < 1 || b.connections > maxConnections:
		problem = fmt.Sprintf("--connections %d: give 1 to %d", b.connections, maxConnections)
	case b.readPercent < 0 || b.readPercent > 100:
		problem = fmt.Sprintf("--reads %d: give a percentage, 0 to 100", b.readPercent)
	case b.valueSize < loadgen.NonceBytes:
		problem = fmt.Sprintf("--value %v: give at least %d bytes, so that values differ", &b.valueSize, loadgen.NonceBytes)
	case b.keys < 1 || b.keys > maxBenchKeys:
		problem = fmt.Sprintf("--keys %d: give 1 to %d", b.keys, maxBenchKeys)
	case !(b.zipf >= 0 && b.zipf < 1):
		problem = fmt.Sprintf("--zipf %v: give at least 0 and less than 1", b.zipf)
	case b.node.Timeout == 0:
		problem = "--timeout 0s: a request without a response would never be counted; give a duration"
	case b.remove != "" && !benchPrefix.MatchString(b.remove):
		problem = fmt.Sprintf("--remove %q: give the prefix that dht bench printed, such as bench-0123456789ab", b.remove)
	case b.remove != "" && !flags.Changed("keys"):
		problem = "--remove needs --keys, with the number of keys in that run"
	}

	if problem != "" {
		return fmt.Errorf("%w: %s", cli.ErrUsage, problem)
	}
	return nil
}

const (
	// cleanupTimeout bounds the removal of the keys after a run.
	cleanupTimeout = 2 * time.Minute
	// benchProbeTimeout limits each request that checks a node before the run.
	benchProbeTimeout = 5 * time.Second
)

// findNodes fetches the partition map and chooses the nodes that get requests.
func (b *bench) findNodes(ctx context.Context, c *client.Client) (err error) {
	if strings.Contains(c.Address(), "/") {
		return fmt.Errorf("%w: --addr: dht bench needs the address of a node itself, without the path of a proxy", cli.ErrUsage)
	}

	b.client = c
	b.addresses = []string{c.Address()}
	if b.ring, err = c.Ring(ctx); err != nil {
		return err
	}
	if !b.allNodes {
		b.addNamedNodes(ctx)
		return nil
	}

	b.addresses = nil
	for _, peer := range b.ring.Peers {
		if other := c.At(peer.Address); other == nil || (other.TLS() == nil) != (c.TLS() == nil) {
			return fmt.Errorf("%w: --all-nodes: without TLS your token could be read on the way to %s: use https://, or name all nodes, "+
				"as in --addr HOST:PORT,HOST:PORT", cli.ErrUsage, peer.Address)
		}
		b.addresses = append(b.addresses, peer.Address)
	}
	return b.checkNodes(ctx)
}

// checkNodes verifies the partition map's addresses before any key is written. It fails if an address leads to another
// deployment, or does not match the node's certificate, which may list only the name that clients use.
func (b *bench) checkNodes(ctx context.Context) error {
	for _, address := range b.addresses {
		nodeCtx, cancel := context.WithTimeout(ctx, benchProbeTimeout)
		err := b.client.At(address).Ready(nodeCtx)
		cancel()
		if cli.IsBadTLS(err) || isMisdirected(err) {
			return fmt.Errorf("--all-nodes cannot use the advertised address %s: %w. Alternatively, omit --all-nodes, and list the nodes in --addr",
				address, err)
		}
	}
	return nil
}

// isMisdirected reports whether a node rejected a request as meant for another cluster or deployment.
func isMisdirected(err error) bool {
	reqErr, ok := errors.AsType[*client.Error](err)
	return ok && reqErr.Code == errcode.WrongCluster
}

// addNamedNodes adds the remaining nodes in --addr to b.addresses. It skips nodes of other clusters, where the cleanup
// would miss keys.
func (b *bench) addNamedNodes(ctx context.Context) {
	named, _ := b.node.Addresses() // WithClient has validated the addresses
	for _, url := range named {
		_, address := client.SplitAddress(url)
		if slices.Contains(b.addresses, address) {
			continue
		}

		nodeCtx, cancel := context.WithTimeout(ctx, benchProbeTimeout)
		ring, err := b.client.At(address).Ring(nodeCtx)
		cancel()
		switch {
		case err != nil:
			b.noticef("%s gets no load: %s", address, cli.DescribeError(err, false))
		case strings.Contains(address, "/"):
			b.noticef("%s gets no load: addresses with a proxy path are not supported", address)
		case ring.Cluster != b.ring.Cluster:
			b.noticef("%s gets no load: it is in a different cluster from %s", address, b.client.Address())
		default:
			b.addresses = append(b.addresses, address)
		}
	}
}

// run preloads the keys, generates the load, prints the results and removes the keys.
func (b *bench) run(ctx context.Context) error {
	b.printPlan()
	result, err := b.measure(ctx)
	if result != nil {
		b.print(result)
	}

	if ctx.Err() != nil {
		b.noticef("removing the keys; press Ctrl-C to skip this")
	}
	// Clean up even after an interrupt.
	cleanupCtx, cancel := context.WithTimeout(context.WithoutCancel(ctx), cleanupTimeout)
	defer cancel()
	if removeErr := b.removeKeys(cleanupCtx); removeErr != nil {
		err = errors.Join(err, fmt.Errorf("cannot remove the keys: %w; to try again: %s", removeErr, b.cleanupCommand()))
	} else if result != nil && result.Failed[loadgen.NoResponse]+result.Failed[http.StatusGatewayTimeout] > 0 {
		b.noticef("a PUT of unknown outcome may still arrive and leave a key behind; to remove it: %s", b.cleanupCommand())
	}
	return err
}

func (b *bench) load() *loadgen.Load {
	l := &loadgen.Load{
		Protocol:    loadgen.HTTP{Token: b.client.Token},
		TLS:         b.client.TLS,
		Connections: b.connections,
		Reads:       float64(b.readPercent) / 100,
		ValueBytes:  int(b.valueSize),
		Skew:        b.zipf,
		Timeout:     b.node.Timeout,
	}
	for _, address := range b.addresses {
		l.Targets = append(l.Targets, loadgen.Target{Address: address, Keys: loadgen.Numbered(b.prefix+"-", b.keys)})
	}
	return l
}

// measure preloads the keys if there will be reads, and then generates the load.
func (b *bench) measure(ctx context.Context) (*loadgen.Result, error) {
	if b.readPercent > 0 {
		if err := b.forEachKey(ctx, loadgen.Put, "put"); err != nil {
			if ctx.Err() != nil {
				return nil, errors.New("interrupted before the load began")
			}
			return nil, err
		}
	}

	l := b.load()
	for i := range l.Targets {
		if b.allNodes && len(b.ring.Table) > 0 {
			l.Targets[i].Keys = primaryKeys{l.Targets[i].Keys, b.ring, b.ring.Peers[i].ID}
		}
	}

	if b.progress {
		line := term.NewProgress(b.program.Stderr)
		defer line.Clear()
		l.Watch = func(since *loadgen.Tally) { line.Show(formatProgress(since)) }
	}
	return l.Run(ctx, b.duration)
}

// primaryKeys restricts Keys to those whose primary is one node, as a partition-aware client routes them.
type primaryKeys struct {
	loadgen.Keys
	ring   *client.Ring
	nodeID string
}

// Append appends the first key of this node at or after number, wrapping around.
func (k primaryKeys) Append(dst []byte, number int) []byte {
	for next := range k.Count() {
		key := k.Keys.Append(dst, (number+next)%k.Count())
		if k.ring.Table[partition.Of(key[len(dst):], len(k.ring.Table))].Primary == k.nodeID {
			return key
		}
	}
	return k.Keys.Append(dst, number) // the node is not the primary for any key
}

// removeKeys deletes all keys that this bench may have put.
func (b *bench) removeKeys(ctx context.Context) error {
	return b.forEachKey(ctx, loadgen.Delete, "removed")
}

// forEachKey executes op on every key. done is the verb for the progress line.
func (b *bench) forEachKey(ctx context.Context, op loadgen.Op, done string) error {
	line := term.NewProgress(b.program.Stderr)
	defer line.Clear()
	return b.load().Each(ctx, op, func(n int) {
		if b.progress {
			line.Show(fmt.Sprintf("%d of %d keys %s", n, b.keys, done))
		}
	})
}

func (b *bench) cleanupCommand() string {
	return fmt.Sprintf("dht bench --addr %s --remove %s --keys %d", shell.Quote(b.node.Address), b.prefix, b.keys)
}

// noticef prints a line on standard error, so that standard output has only the results.
func (b *bench) noticef(format string, args ...any) {
	fmt.Fprintf(b.program.Stderr, "dht bench: "+format+"\n", args...)
}

// printPlan describes the run, and how to clean up after it by hand.
func (b *bench) printPlan() {
	distribution := "uniform"
	if b.zipf > 0 {
		distribution = fmt.Sprintf("Zipf %v", b.zipf)
	}
	b.noticef("%d keys of %v bytes, %s, %d %% GET, %d connections to %d of %d nodes, %d replicas, for %v",
		b.keys, int(b.valueSize), distribution, b.readPercent, b.connections, min(len(b.addresses), b.connections), len(b.ring.Peers),
		min(b.ring.Settings.Replicas, len(b.ring.Peers)), b.duration)
	if !b.allNodes && len(b.ring.Peers) > 1 {
		b.noticef("a node forwards requests for other nodes' keys; --all-nodes sends each request straight to its primary")
	}
	b.noticef("the keys start with %s-, and are deleted at the end; if some are left: %s", b.prefix, b.cleanupCommand())
}

func (b *bench) print(r *loadgen.Result) {
	out := b.program.Stdout
	fmt.Fprintf(out, "%-6s %10s %12s %9s %9s %9s %9s\n",
		"", "requests", "requests/s", "p50 ms", "p99 ms", "p99.9 ms", "max ms")
	row := func(name string, h *loadgen.Histogram) {
		fmt.Fprintf(out, "%-6s %10d %12.0f %9.2f %9.2f %9.2f %9.2f\n",
			name, h.Count(), float64(h.Count())/r.Elapsed.Seconds(),
			milliseconds(h.Quantile(0.50)), milliseconds(h.Quantile(0.99)), milliseconds(h.Quantile(0.999)), milliseconds(h.Quantile(1)))
	}

	if b.readPercent > 0 {
		row("GET", &r.Reads)
	}
	if b.readPercent < 100 {
		row("PUT", &r.Writes)
	}
	if b.readPercent > 0 && b.readPercent < 100 {
		row("all", r.Latencies())
	}

	fmt.Fprintf(out, "errors %10d", r.Failures())
	for _, status := range slices.Sorted(maps.Keys(r.Failed)) {
		fmt.Fprintf(out, "   %s: %d", statusName(status), r.Failed[status])
	}
	fmt.Fprintln(out)
	if r.Err != nil {
		b.noticef("the last connection error: %v", r.Err)
	}
}

// statusName returns the label of a status in the error counts.
func statusName(status int) string {
	if status == loadgen.NoResponse {
		return "no answer"
	}
	return strings.TrimSpace(fmt.Sprintf("%d %s", status, http.StatusText(status)))
}

// formatProgress formats the results of one second as a line.
func formatProgress(t *loadgen.Tally) string {
	return fmt.Sprintf("%d requests/s, p99 %.2f ms, %d errors", t.Done(), milliseconds(t.Latencies().Quantile(0.99)), t.Failures())
}

func milliseconds(d time.Duration) float64 { return float64(d) / float64(time.Millisecond) }
