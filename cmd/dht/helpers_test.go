package main

import (
	"bytes"
	"context"
	"fmt"
	"net"
	"regexp"
	"strings"
	"sync"
	"testing"
	"time"

	"pipelinedht/tests/harness"
)

// cliResult is the outcome of one command line.
type cliResult struct {
	status         int
	stdout, stderr string
}

// runCLI runs a command line in this process. It sees only the "NAME=value" entries in environment.
func runCLI(t *testing.T, stdin string, environment []string, args ...string) cliResult {
	t.Helper()
	var stdout, stderr bytes.Buffer
	p := &program{stdin: strings.NewReader(stdin), stdout: &stdout, stderr: &stderr, lookupEnv: fakeEnv(environment)}
	status := p.run(t.Context(), args)
	return cliResult{status, stdout.String(), stderr.String()}
}

func fakeEnv(environment []string) func(string) (string, bool) {
	return func(name string) (string, bool) {
		for _, entry := range environment {
			if value, ok := strings.CutPrefix(entry, name+"="); ok {
				return value, true
			}
		}
		return "", false
	}
}

// expect fails the test unless the command exited with that status and printed exactly stdout.
func (r cliResult) expect(t *testing.T, what string, status int, stdout string) {
	t.Helper()
	if r.status != status || r.stdout != stdout {
		t.Errorf("%s: got exit status %d and %q (errors %q), want %d and %q", what, r.status, r.stdout, r.stderr, status, stdout)
	}
}

// testNode is a node that runs in this process, as "dht serve" starts it.
type testNode struct {
	address string
	stdout  *harness.Buffer
	stderr  *harness.Buffer
	stop    func() int // as SIGTERM does; returns the exit status
}

var startLine = regexp.MustCompile(`serves http://(\S+),`)

// startNode starts a node on a free port and waits for its first line.
func startNode(t *testing.T, environment []string, args ...string) *testNode {
	t.Helper()
	ctx, cancel := context.WithCancel(context.Background())
	n := &testNode{stdout: new(harness.Buffer), stderr: new(harness.Buffer)}
	p := &program{stdin: strings.NewReader(""), stdout: n.stdout, stderr: n.stderr, lookupEnv: fakeEnv(environment)}
	ended := make(chan int, 1)
	go func() { ended <- p.run(ctx, append([]string{"serve", "--port", "0"}, args...)) }()
	n.stop = sync.OnceValue(func() int {
		cancel()
		return <-ended
	})
	t.Cleanup(func() { n.stop() })
	deadline := time.Now().Add(20 * time.Second)
	for {
		if line := startLine.FindStringSubmatch(n.stdout.String()); line != nil {
			n.address = line[1]
			return n
		}
		select {
		case status := <-ended:
			ended <- status // for stop, which would wait for ever
			t.Fatalf("dht serve %q ended with %d: %s", args, status, n.stderr)
		case <-time.After(time.Until(deadline)):
			t.Fatalf("dht serve %q says nothing: %s", args, n.stderr)
		case <-time.After(5 * time.Millisecond):
		}
	}
}

// run runs a command against the node.
func (n *testNode) run(t *testing.T, stdin string, args ...string) cliResult {
	t.Helper()
	return runCLI(t, stdin, []string{"DHT_ADDR=" + n.address}, args...)
}

// runOnTerminal runs a command at a terminal. stdin is what its user types.
func (n *testNode) runOnTerminal(t *testing.T, stdin string, args ...string) cliResult {
	t.Helper()
	var stdout, stderr bytes.Buffer
	p := &program{
		stdin: &terminalReader{strings.NewReader(stdin)}, stdout: &terminalWriter{to: &stdout}, stderr: &terminalWriter{to: &stderr},
		lookupEnv: fakeEnv([]string{"DHT_ADDR=" + n.address}),
	}
	status := p.run(t.Context(), args)
	return cliResult{status, stdout.String(), stderr.String()}
}

// runUntil runs a command that does not end by itself, and interrupts it when it has printed want on either stream.
func (n *testNode) runUntil(t *testing.T, want string, args ...string) (shown string) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	var out harness.Buffer
	p := &program{stdout: &out, stderr: &out, lookupEnv: fakeEnv([]string{"DHT_ADDR=" + n.address})}
	var running sync.WaitGroup
	running.Go(func() {
		p.run(ctx, args)
		cancel()
	})
	for !strings.Contains(out.String(), want) && ctx.Err() == nil {
		time.Sleep(5 * time.Millisecond)
	}
	cancel()
	if running.Wait(); !strings.Contains(out.String(), want) {
		t.Errorf("%s: got %q, want %q", commandLine(args), out.String(), want)
	}
	return out.String()
}

// deadAddress returns an address where a listener has just closed.
func deadAddress(t *testing.T) string {
	t.Helper()
	l, err := net.Listen("tcp", "localhost:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	return l.Addr().String()
}

// commandLine returns a command line for messages.
func commandLine(args []string) string { return fmt.Sprintf("dht %q", args) }

// splitArgs splits a line at spaces outside single quotes.
func splitArgs(line string) []string {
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

// awaitReady waits until the node serves a read.
func awaitReady(t *testing.T, n *testNode) {
	t.Helper()
	deadline := time.Now().Add(20 * time.Second)
	for time.Now().Before(deadline) {
		if n.run(t, "", "get", "no such key").status == exitNotFound {
			return
		}
	}
	t.Fatal("the node did not become ready")
}
