// Command bench measures the built binary on this machine and prints tables. It asserts nothing: whether a
// figure is good is for its reader to say.
//
//	go run ./tests/bench [-only requests,join] [-rounds 3] [-time 1s] [-connections 64] [-value 100]
//
// It starts real clusters on loopback. Clients send one request after another on each connection, for random
// keys. Clients and servers share the cores, whose speed drifts; so the lines of a table take turns in short
// rounds, and the ratio of two lines is the median of their ratios within each round. Ratios hold from one
// machine to the next much better than figures.
//
// Without -only all parts run, except builds and peers. The part builds compares this build with another one.
// The part peers compares it with etcd, NATS and Redis, which make bench-peers installs.
//
//	go run ./tests/bench size [-only ycsb,operator] [-data 2.7GB] ...
//
// With size it measures nodes that have far more data than memory. That has its own parts and flags: see size.go.
//
// Data directories are in TMPDIR: it must be on a real disk for fsync to mean something.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"os/exec"
	"os/signal"
	"runtime"
	"slices"
	"strings"
	"syscall"
	"time"

	"pipelinedht/cmd/dht/loadgen"
	"pipelinedht/tests/harness"
)

// settings are what the flags choose.
type settings struct {
	only         []string
	rounds       int
	time         time.Duration // of one round of one line
	connections  int
	keys         int
	listKeys     int
	joinKeys     int
	valueBytes   int
	failovers    int
	idle         time.Duration
	waiting      int
	feeds        int
	feedNodes    int
	largest      int // number of nodes in growth
	partitions   int
	expireKeys   int
	expireWithin time.Duration
	other        string // program that builds compares with
	pairs        int    // of runs there
}

// bench is one part under way. Nodes and directories that it makes are gone when the part ends.
type bench struct {
	harness.T
	settings
	ctx context.Context
	out io.Writer
}

var parts = []struct {
	name string
	run  func(*bench)
}{
	{"requests", measureRequests}, {"large", measureLarge}, {"mixed", measureMixed}, {"secured", measureSecured},
	{"client", measureClient}, {"add", measureAdd}, {"batch", measureBatch}, {"list", measureList}, {"backup", measureBackup},
	{"join", measureJoin}, {"failover", measureFailover}, {"idle", measureIdle}, {"growth", measureGrowth},
	{"wait", measureWait}, {"feed", measureFeed}, {"quiet", measureQuietFeeds}, {"expiry", measureExpiry},
	{"builds", measureBuilds}, {"peers", measurePeers}, // these two run only if -only names them
}

func main() {
	if len(os.Args) > 1 && os.Args[1] == bareCommand {
		exitOn(serveBare(os.Args[2:]))
	}
	if err := run(os.Args[1:]); !errors.Is(err, flag.ErrHelp) {
		exitOn(err)
	}
}

// run returns when all processes have ended and their data is removed, also after a failure or a signal.
func run(args []string) error {
	s, measure, err := choose(args)
	if err != nil {
		return err
	}
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM, syscall.SIGHUP)
	defer stop()
	signal.Notify(make(chan os.Signal, 1), syscall.SIGPIPE) // Ctrl-C also ends a program that reads the output
	dir, err := os.MkdirTemp("", "dht-bench-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)
	if err := harness.UseProgram(os.Getenv("DHTTEST_BINARY"), dir); err != nil {
		return err
	}
	printMachine(os.Stdout, s)
	t := &program{name: "bench", ctx: ctx}
	t.run(func() { measure(&bench{T: t, settings: s, ctx: ctx, out: os.Stdout}) })
	switch {
	case ctx.Err() != nil:
		return errors.New("interrupted")
	case t.Failed():
		return errors.New("failed")
	}
	return nil
}

// choose returns the settings and the measurement that a command line asks for.
func choose(args []string) (settings, func(*bench), error) {
	if len(args) > 0 && args[0] == sizeCommand {
		s, z, err := parseSizes(args[1:])
		return s, z.measure, err
	}
	s, err := parse(args)
	return s, func(b *bench) {
		for _, p := range parts {
			if slices.Contains(s.only, p.name) {
				b.part(p.name, p.run)
			}
		}
	}, err
}

// part runs one part and prints how long it took.
func (b *bench) part(name string, run func(*bench)) {
	begun := time.Now()
	if b.scope(name, run) {
		b.printf("\n%s: %.0f s\n", name, time.Since(begun).Seconds())
	}
}

func exitOn(err error) {
	if err != nil {
		fmt.Fprintln(os.Stderr, "bench:", err)
		os.Exit(1)
	}
}

func parse(args []string) (settings, error) {
	var s settings
	var names []string
	for _, p := range parts {
		names = append(names, p.name)
	}
	flags := flag.NewFlagSet("bench", flag.ContinueOnError)
	only := flags.String("only", strings.Join(names[:len(names)-2], ","), "parts to run, separated by commas; there are also builds and peers")
	flags.IntVar(&s.rounds, "rounds", 3, "rounds of each line; its figures are their medians")
	flags.DurationVar(&s.time, "time", time.Second, "length of one round of one line")
	flags.IntVar(&s.connections, "connections", 64, "connections, each with one request under way")
	flags.IntVar(&s.keys, "keys", 100_000, "keys in a cluster for requests")
	flags.IntVar(&s.listKeys, "list-keys", 1_000_000, "keys in a cluster for list")
	flags.IntVar(&s.joinKeys, "join-keys", 300_000, "keys in a cluster for join")
	flags.IntVar(&s.valueBytes, "value", 100, "bytes of a value, at least 8")
	flags.IntVar(&s.failovers, "failovers", 3, "times that a node is killed, and as many that one is stopped")
	flags.DurationVar(&s.idle, "idle", 10*time.Second, "how long idle nodes are watched")
	flags.IntVar(&s.waiting, "waiting", 10_000, "clients that wait for a key")
	flags.IntVar(&s.feeds, "feeds", 500, "feeds without news")
	flags.IntVar(&s.feedNodes, "feed-nodes", 20, "nodes of the larger cluster with such feeds")
	flags.IntVar(&s.largest, "nodes", 40, "nodes up to which a cluster grows, at least 3")
	flags.IntVar(&s.partitions, "partitions", 1024, "partitions of every cluster")
	flags.IntVar(&s.expireKeys, "expire-keys", 300_000, "keys with a time to live")
	flags.DurationVar(&s.expireWithin, "expire-within", 20*time.Second, "time in which all of them end")
	flags.StringVar(&s.other, "other", "", "program that builds compares this one with; none: with itself")
	flags.IntVar(&s.pairs, "pairs", 20, "pairs of runs in builds")
	if err := flags.Parse(args); err != nil {
		return s, err
	}
	s.only = strings.Split(*only, ",")
	for _, name := range s.only {
		if !slices.Contains(names, name) {
			return s, fmt.Errorf("-only %s: choose from %s", name, strings.Join(names, ","))
		}
	}
	if flags.NArg() > 0 || min(s.rounds, s.connections, s.failovers, s.waiting, s.partitions, s.pairs) < 1 || min(s.time, s.idle, s.expireWithin) <= 0 ||
		s.largest < growthSizes[0] || min(s.keys, s.listKeys, s.joinKeys, s.expireKeys) < 1000 || s.valueBytes < loadgen.NonceBytes {
		return s, fmt.Errorf("there are flags only; numbers and times are positive, with at least 1000 keys and %d bytes in a value", loadgen.NonceBytes)
	}
	return s, nil
}

func (b *bench) printf(format string, args ...any) { fmt.Fprintf(b.out, format, args...) }

func (b *bench) must(err error) {
	b.Helper()
	harness.Must(b, errors.Join(b.ctx.Err(), err))
}

// printMachine says on what the figures are taken, and how busy it is.
func printMachine(w io.Writer, s settings) {
	busy, _ := os.ReadFile("/proc/loadavg") // elsewhere than on Linux it stays empty
	model, _ := exec.Command("sh", "-c", "grep -m1 'model name' /proc/cpuinfo | cut -d: -f2").Output()
	fmt.Fprintf(w, "%d cores,%s, %s %s/%s, load %.4s before\n", runtime.NumCPU(), strings.TrimRight(string(model), "\n"),
		runtime.Version(), runtime.GOOS, runtime.GOARCH, busy)
	fmt.Fprintf(w, "%d connections, values of %d bytes, %d rounds of %v\n", s.connections, s.valueBytes, s.rounds, s.time)
}
