package harness

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"
)

const (
	// readyTimeout is how long a node may take to answer GET /. The half second that is promised is printed
	// and not asserted, because other work runs on the same machine.
	readyTimeout = 20 * time.Second
	// exitTimeout is how long a node may take to stop after SIGTERM.
	exitTimeout = 40 * time.Second
	// logTailLines is how many last lines of a node's log a failing test shows.
	logTailLines = 40
)

// Spec says how a node is started.
type Spec struct {
	Name      string
	Dir       string   // for its log, and for its data if it is durable; "": a directory that goes with the test
	Durable   bool     // with a data directory
	Host      string   // that it listens on; "": localhost
	Prefix    []string // a command line that runs the binary; nil: none
	Output    *os.File // what it prints goes here; nil: to its log
	Advertise string   // host:port that other nodes are told; "": its own
	Token     string   // that its Client shows; "": none
	Program   string   // a binary from Build; "": the one under test
	Env       []string // in addition to the test's own environment without DHT_…
	Args      []string // in addition to what follows from the other fields
}

// Node is one node, running or not. Its Client talks to the address of its last start.
type Node struct {
	*Client
	Name        string
	Port        int
	DataDir     string        // "": in memory
	StartupTime time.Duration // from the last start to the first answer to GET /

	t       T
	spec    Spec
	log     *os.File
	process *Process
}

// Start starts a node with a name, a port and args, and waits until it is ready. The node ends with the test.
func Start(t T, name string, args ...string) *Node {
	t.Helper()
	return StartSpec(t, Spec{Name: name, Args: args})
}

// StartDurable is Start with a data directory.
func StartDurable(t T, name string, args ...string) *Node {
	t.Helper()
	return StartSpec(t, Spec{Name: name, Durable: true, Args: args})
}

// StartSpec is Start for every kind of node.
func StartSpec(t T, spec Spec) *Node {
	t.Helper()
	n := NewNode(t, spec)
	const maxAttempts = 5 // another process may take a port first
	var err error
	for range maxAttempts {
		n.Launch(FreePort(t))
		err = n.WaitReady(readyTimeout)
		if err == nil {
			return n
		}
		if n.process.running() || !strings.Contains(n.Log(), "in use") {
			break
		}
	}
	t.Fatalf("%v", err)
	return nil
}

// NewNode returns a node that has not run yet: Launch starts it. It ends with the test.
func NewNode(t T, spec Spec) *Node {
	t.Helper()
	n := &Node{Name: spec.Name, t: t, spec: spec}
	dir := spec.Dir
	if dir == "" {
		dir = Dir(t, "node")
	}
	if spec.Durable {
		n.DataDir = filepath.Join(dir, spec.Name)
	}
	log, err := os.Create(filepath.Join(dir, spec.Name+".log"))
	Must(t, err)
	n.log = log
	t.Cleanup(n.cleanup)
	return n
}

// Contact returns the node's entry of a join list.
func (n *Node) Contact() string { return n.ContactAt(n.Port) }

// ContactAt returns the same for a start on that port.
func (n *Node) ContactAt(port int) string {
	return n.Name + ":" + cmp.Or(n.spec.Advertise, n.addressAt(port))
}

// addressAt returns where clients reach the node on that port.
func (n *Node) addressAt(port int) string {
	return fmt.Sprintf("%s:%d", cmp.Or(n.spec.Host, "localhost"), port)
}

// Restart starts the stopped node again on the same port and waits until it is ready.
func (n *Node) Restart() {
	n.t.Helper()
	n.Launch(n.Port)
	n.AwaitReady()
}

// SetArgs replaces Spec.Args for the next starts.
func (n *Node) SetArgs(args ...string) { n.spec.Args = args }

// SetProgram replaces Spec.Program for the next starts.
func (n *Node) SetProgram(path string) { n.spec.Program = path }

// SetEnv replaces Spec.Env for the next starts.
func (n *Node) SetEnv(env ...string) { n.spec.Env = env }

// Launch starts the node's process on a port and does not wait for it. more are arguments for this start
// only.
func (n *Node) Launch(port int, extraArgs ...string) {
	n.t.Helper()
	if n.Client != nil {
		n.Client.Close()
	}
	n.Port = port
	n.Client = NewClient(n.addressAt(port))
	n.Token = n.spec.Token
	args := []string{"serve", "--name", n.Name, "--port", strconv.Itoa(port)}
	for _, flag := range [][2]string{{"--host", n.spec.Host}, {"--data-dir", n.DataDir}, {"--advertise", n.spec.Advertise}} {
		if flag[1] != "" {
			args = append(args, flag[0], flag[1])
		}
	}
	line := slices.Concat(n.spec.Prefix, []string{cmp.Or(n.spec.Program, program)}, args, n.spec.Args, extraArgs)
	p, err := StartProcess(line, n.spec.Env, cmp.Or(n.spec.Output, n.log))
	if err != nil {
		n.t.Fatalf("start %s: %v", n.Name, err)
	}
	n.process = p
}

// AwaitReady waits until the launched node answers GET / with 200.
func (n *Node) AwaitReady() {
	n.t.Helper()
	Must(n.t, n.WaitReady(readyTimeout))
}

// WaitReady is AwaitReady for every goroutine and any time.
func (n *Node) WaitReady(timeout time.Duration) error {
	start := time.Now()
	err := Poll(timeout, func() error {
		if !n.process.running() {
			return Permanent(fmt.Errorf("exited before it was ready: %v", n.process.err))
		}
		_, err := n.Do("GET", "/", nil)
		n.StartupTime = time.Since(start)
		return err
	})
	if err != nil {
		return fmt.Errorf("%s: %w", n.Name, err)
	}
	return nil
}

// Running reports whether the node's process runs.
func (n *Node) Running() bool { return n.process.running() }

// PID returns the id of the process of the node's last start.
func (n *Node) PID() int { return n.process.PID() }

// Kill ends the node like kill -9.
func (n *Node) Kill() { n.process.Kill() }

// Freeze stops the node's process where it stands, until Thaw. Its connections stay open.
func (n *Node) Freeze() error { return n.signal(syscall.SIGSTOP) }

// Thaw lets a frozen process go on.
func (n *Node) Thaw() error { return n.signal(syscall.SIGCONT) }

// signal sends a signal to the node's process. A process that has ended gets none.
func (n *Node) signal(sig syscall.Signal) error {
	if err := n.process.signal(sig); err != nil {
		return fmt.Errorf("%v to %s: %w", sig, n.Name, err)
	}
	return nil
}

// Stop asks the node to stop, by SIGTERM, and waits until it has ended with exit status 0.
func (n *Node) Stop() error {
	if err := n.signal(syscall.SIGTERM); err != nil {
		return err
	}
	return n.WaitStopped()
}

// WaitStopped waits until a node that was asked to stop has ended with exit status 0.
func (n *Node) WaitStopped() error {
	if !n.process.waitFor(exitTimeout) {
		_ = n.process.signal(syscall.SIGQUIT) // it prints its goroutines
		return fmt.Errorf("%s: still running %v after it was asked to stop; its goroutines are in its log", n.Name, exitTimeout)
	}
	if n.process.err != nil {
		return fmt.Errorf("%s: exit after it was asked to stop: %w", n.Name, n.process.err)
	}
	return nil
}

// WaitExit waits until the node's process has ended by itself, with an exit status other than 0.
func (n *Node) WaitExit(timeout time.Duration) error {
	if !n.process.waitFor(timeout) {
		return fmt.Errorf("%s: still running after %v", n.Name, timeout)
	}
	if n.process.err == nil {
		return errors.New(n.Name + ": ended with exit status 0")
	}
	return nil
}

// AwaitLog waits until the node has printed text. A node often writes a line only after it has answered or
// closed the connection, so a test that reads the log once may come too early.
func (n *Node) AwaitLog(text string) {
	n.t.Helper()
	Await(n.t, readyTimeout, fmt.Sprintf("the log of %s says %q", n.Name, text), func() error {
		exited := !n.process.running()
		switch {
		case strings.Contains(n.Log(), text):
			return nil
		case exited:
			return Permanent(errors.New("the node has ended without that line"))
		}
		return errors.New("the line is missing")
	})
}

// Log returns everything that the node has printed, over all its starts.
func (n *Node) Log() string {
	text, err := os.ReadFile(n.log.Name())
	if err != nil {
		return "log cannot be read: " + err.Error()
	}
	return string(text)
}

// Dump writes what the node says of itself to files in dir, and then ends it by SIGQUIT, so that its
// goroutines are in its log. A node that does not run leaves nothing. It is for a test that failed, and for
// every goroutine.
func (n *Node) Dump(dir string) error {
	if !n.process.running() {
		return nil
	}
	for _, path := range []string{"/dht/status", "/dht/ring", "/dht/raft", "/readyz", "/metrics"} {
		resp, err := n.do(2*time.Second, "GET", path, nil, nil)
		if err != nil && resp.Status == 0 {
			resp.Body = err.Error() + "\n"
		}
		name := filepath.Join(dir, n.Name+strings.ReplaceAll(path, "/", "-")+".txt")
		if err := os.WriteFile(name, []byte(resp.Body), 0o644); err != nil {
			return err
		}
	}
	_ = n.process.signal(syscall.SIGCONT) // it may be frozen
	if err := n.process.signal(syscall.SIGQUIT); err != nil {
		return err
	}
	n.process.waitFor(exitTimeout)
	return nil
}

// cleanup is the node's cleanup: it kills the process and reads its log.
func (n *Node) cleanup() {
	if n.process != nil {
		if n.t.Failed() && n.process.running() {
			n.t.Logf("%s at the end:%s", n.Name, n.describe())
		}
		n.process.Kill()
		n.Client.Close()
	}
	log := n.Log()
	n.log.Close()
	for _, bad := range []string{"panic: ", "fatal error: ", "DATA RACE"} {
		if strings.Contains(log, bad) {
			n.t.Errorf("%s: its log shows %q", n.Name, bad)
		}
	}
	if n.t.Failed() {
		beforeDump, _, _ := strings.Cut(log, "SIGQUIT: quit") // the goroutines come after it
		lines := strings.Split(strings.TrimRight(beforeDump, "\n"), "\n")
		n.t.Logf("end of the log of %s:\n%s", n.Name, strings.Join(lines[max(0, len(lines)-logTailLines):], "\n"))
	}
}
