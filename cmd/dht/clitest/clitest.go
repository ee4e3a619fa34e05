// Package clitest runs dht command lines inside the test process. Each test lists the commands that it needs, so the
// test binary links the node only if it uses dht serve.
package clitest

import (
	"bytes"
	"context"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"pipelinedht/cmd/dht/cli"
	"pipelinedht/cmd/dht/term"
	_ "pipelinedht/tests/cleanenv" // FakeEnv does not reach the Go client
)

// CLI is dht with some or all of its commands.
type CLI []cli.Group

// With returns a CLI that has only the given commands.
func With(commands ...cli.Constructor) CLI { return CLI{{Title: "Commands", Commands: commands}} }

type Result struct {
	Status         int
	Stdout, Stderr string
}

// Run runs a command line in this process. It sees only the "NAME=value" entries in environment.
func (c CLI) Run(t *testing.T, stdin string, environment []string, args ...string) Result {
	t.Helper()
	var stdout, stderr bytes.Buffer
	p := &cli.Program{Commands: c, Stdin: strings.NewReader(stdin), Stdout: &stdout, Stderr: &stderr, LookupEnv: FakeEnv(environment)}
	status := p.Run(t.Context(), args)
	return Result{status, stdout.String(), stderr.String()}
}

// FakeEnv returns a Program.LookupEnv for "NAME=value" entries. If a name is repeated, the first entry wins.
func FakeEnv(environment []string) func(string) (string, bool) {
	return func(name string) (string, bool) {
		for _, entry := range environment {
			if value, ok := strings.CutPrefix(entry, name+"="); ok {
				return value, true
			}
		}
		return "", false
	}
}

// Expect fails the test unless the command exited with that status and printed exactly stdout.
func (r Result) Expect(t *testing.T, what string, status int, stdout string) {
	t.Helper()
	if r.Status != status || r.Stdout != stdout {
		t.Errorf("%s: got exit status %d and %q (errors %q), want %d and %q", what, r.Status, r.Stdout, r.Stderr, status, stdout)
	}
}

// Node is a node that runs in this process, as "dht serve" starts it.
type Node struct {
	Address string
	Stdout  *Buffer
	Stderr  *Buffer
	Stop    func() int // stops the node as SIGTERM would, and returns the exit status

	dht CLI
}

// At returns a Node for a server that is already running, such as a fake. Only its Address is set.
func (c CLI) At(address string) *Node { return &Node{dht: c, Address: address} }

var startLine = regexp.MustCompile(`serves http://(\S+),`)

// StartNode starts a node on a free port and waits until it prints its address. To save CPU time, the node has only
// four partitions unless the test overrides that.
func (c CLI) StartNode(t *testing.T, environment []string, args ...string) *Node {
	t.Helper()
	ctx, cancel := context.WithCancel(context.Background())
	environment = slices.Concat(environment, []string{"DHT_PARTITIONS=4"})
	n := &Node{dht: c, Stdout: new(Buffer), Stderr: new(Buffer)}
	p := &cli.Program{Commands: c, Stdin: strings.NewReader(""), Stdout: n.Stdout, Stderr: n.Stderr, LookupEnv: FakeEnv(environment)}

	ended := make(chan int, 1)
	go func() { ended <- p.Run(ctx, append([]string{"serve", "--port", "0"}, args...)) }()
	n.Stop = sync.OnceValue(func() int {
		cancel()
		return <-ended
	})
	t.Cleanup(func() { n.Stop() })

	deadline := time.Now().Add(20 * time.Second)
	for {
		if line := startLine.FindStringSubmatch(n.Stdout.String()); line != nil {
			n.Address = line[1]
			return n
		}

		select {
		case status := <-ended:
			ended <- status // put the status back, or Stop would block forever
			t.Fatalf("dht serve %q ended with %d: %s", args, status, n.Stderr)
		case <-time.After(time.Until(deadline)):
			t.Fatalf("dht serve %q says nothing: %s", args, n.Stderr)
		case <-time.After(5 * time.Millisecond):
		}
	}
}

// Run runs a command against the node.
func (n *Node) Run(t *testing.T, stdin string, args ...string) Result {
	t.Helper()
	return n.dht.Run(t, stdin, []string{"DHT_ADDR=" + n.Address}, args...)
}

// RunOnTerminal runs a command in a simulated terminal, with stdin as the keyboard input.
func (n *Node) RunOnTerminal(t *testing.T, stdin string, args ...string) Result {
	t.Helper()
	var stdout, stderr bytes.Buffer
	p := &cli.Program{
		Commands: n.dht,
		Stdin:    &term.Reader{Reader: strings.NewReader(stdin)}, Stdout: &term.Writer{To: &stdout}, Stderr: &term.Writer{To: &stderr},
		LookupEnv: FakeEnv([]string{"DHT_ADDR=" + n.Address}),
	}
	status := p.Run(t.Context(), args)
	return Result{status, stdout.String(), stderr.String()}
}

// RunUntil runs a command that does not end by itself, and interrupts it when it has printed want on either stream.
func (n *Node) RunUntil(t *testing.T, want string, args ...string) (shown string) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()

	var out Buffer
	p := &cli.Program{Commands: n.dht, Stdout: &out, Stderr: &out, LookupEnv: FakeEnv([]string{"DHT_ADDR=" + n.Address})}
	var running sync.WaitGroup
	running.Go(func() {
		p.Run(ctx, args)
		cancel()
	})

	for !strings.Contains(out.String(), want) && ctx.Err() == nil {
		time.Sleep(5 * time.Millisecond)
	}
	cancel()
	running.Wait()

	if !strings.Contains(out.String(), want) {
		t.Errorf("%s: got %q, want %q", CommandLine(args), out.String(), want)
	}
	return out.String()
}

func CommandLine(args []string) string { return fmt.Sprintf("dht %q", args) }

// SplitArgs splits a line at spaces outside single quotes.
func SplitArgs(line string) []string {
	var all []string
	for i, part := range strings.Split(line, "'") {
		if i%2 == 1 {
			all = append(all, part)
			continue
		}
		all = append(all, strings.Fields(part)...)
	}
	return all
}

// AwaitReady waits until the node serves a read.
func AwaitReady(t *testing.T, n *Node) {
	t.Helper()
	deadline := time.Now().Add(20 * time.Second)
	for time.Now().Before(deadline) {
		if n.Run(t, "", "get", "no such key").Status == cli.ExitNotFound {
			return
		}
	}
	t.Fatal("the node did not become ready")
}
