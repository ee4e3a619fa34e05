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
	// readyTimeout is how long a node may take to serve GET /. The documented half second is reported but not
	// asserted, because the machine may be busy.
	readyTimeout = 20 * time.Second
	// exitTimeout is how long a node may take to stop after SIGTERM.
	exitTimeout = 40 * time.Second
	// freezeTimeout is how long a node may take to stop after SIGSTOP. A thread in fsync finishes that call first.
	freezeTimeout = 40 * time.Second
	// logTailLines is how much of each node's log a failing test prints.
	logTailLines = 40
)

// Spec describes how to start a node.
type Spec struct {
	Name      string
	Dir       string   // directory for the log and data; "" creates a temporary one
	Durable   bool     // give the node a data directory
	Host      string   // listen address; "" means localhost
	Prefix    []string // optional wrapper command that runs the binary, such as unshare
	Output    *os.File // receives stdout and stderr; nil means the node's log file
	Advertise string   // host:port that other nodes dial; "" means the listen address
	Token     string   // optional bearer token for Node.Client
	Program   string   // a binary from Build; "" for the binary under test
	Env       []string // added to the test's environment, after DHT_* and GOGC are removed
	Args      []string // extra flags for dht serve

	Dial  Dial    // dialer for Node.Client, for example with TLS; nil means plain TCP
	Start Starter // nil means StartProcess
}

// Starter starts a command line, like StartProcess.
type Starter func(line, env []string, log *os.File) (*Process, error)

// Node is a running or stopped node. Its Client uses the address at which the node was last started.
type Node struct {
	*Client
	Name        string
	Port        int
	DataDir     string        // "" for an in-memory node
	StartupTime time.Duration // how long the last WaitReady took

	t       T
	spec    Spec
	log     *os.File
	process *Process
}

// Start starts a node on a free port and waits until it is ready. The node is killed at the end of the test.
func Start(t T, name string, args ...string) *Node {
	t.Helper()
	return StartSpec(t, Spec{Name: name, Args: args})
}

// StartDurable is Start with a data directory.
func StartDurable(t T, name string, args ...string) *Node {
	t.Helper()
	return StartSpec(t, Spec{Name: name, Durable: true, Args: args})
}

// StartSpec starts a node configured by spec on a free port, and waits until it is ready.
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

// NewNode returns a node that has not run yet: Launch starts it. It is killed at the end of the test.
func NewNode(t T, spec Spec) *Node {
	t.Helper()
	if spec.Start == nil {
		spec.Start = StartProcess
	}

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

// Contact returns the node's entry in a join list: name:host:port.
func (n *Node) Contact() string { return n.ContactAt(n.Port) }

// ContactAt returns the name:host:port by which other nodes can join this node once it runs on port.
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

// Launch starts the node's process on a port and does not wait for it. extraArgs apply to this start only.
func (n *Node) Launch(port int, extraArgs ...string) {
	n.t.Helper()
	n.pointClientAt(port)

	args := []string{"serve", "--name", n.Name, "--port", strconv.Itoa(port)}
	for _, flag := range [][2]string{{"--host", n.spec.Host}, {"--data-dir", n.DataDir}, {"--advertise", n.spec.Advertise}} {
		if flag[1] != "" {
			args = append(args, flag[0], flag[1])
		}
	}

	line := slices.Concat(n.spec.Prefix, []string{cmp.Or(n.spec.Program, program)}, args, n.spec.Args, extraArgs)
	env := n.spec.Env
	if needsInMemoryFlag(line) {
		env = append(slices.Clone(env), "DHT_IN_MEMORY=true") // earlier releases would reject the flag
	}

	p, err := n.spec.Start(line, env, cmp.Or(n.spec.Output, n.log))
	if err != nil {
		n.t.Fatalf("start %s: %v", n.Name, err)
	}
	n.process = p
}

// needsInMemoryFlag reports whether dht serve may refuse a command line unless it gets --in-memory. Other nodes do not
// get that flag, so that the tests of the original contract start theirs with only a name and a port.
func needsInMemoryFlag(line []string) bool {
	has := func(flag string) bool {
		return slices.ContainsFunc(line, func(arg string) bool { return arg == flag || strings.HasPrefix(arg, flag+"=") })
	}
	return !has("--data-dir") && (has("--join") || has("--host"))
}

// pointClientAt prepares the Client for a new process on port. If the port is unchanged it modifies no fields, because
// other goroutines may send requests during a restart.
func (n *Node) pointClientAt(port int) {
	if n.Client != nil {
		n.Client.Close()
		if n.Address() == n.addressAt(port) {
			return
		}
	}

	n.Port = port
	n.Client = NewClientVia(n.spec.Dial, n.addressAt(port))
	n.Token = n.spec.Token
}

// AwaitReady waits until the launched node responds to GET / with 200.
func (n *Node) AwaitReady() {
	n.t.Helper()
	Must(n.t, n.WaitReady(readyTimeout))
}

// WaitReady waits until the launched node responds to GET / with 200. It returns an error instead of failing the test,
// so any goroutine may call it.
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

// Running reports whether the node's process has not exited. A frozen node counts as running.
func (n *Node) Running() bool { return n.process.running() }

// PID returns the process id of the node's last start.
func (n *Node) PID() int { return n.process.PID() }

// Kill sends SIGKILL and waits for the process to exit.
func (n *Node) Kill() { n.process.Kill() }

// Freeze pauses the node with SIGSTOP until Thaw. Its connections stay open. Signals are asynchronous, so on Linux
// Freeze waits until every thread has stopped: after it returns, the node serves no request and writes no file.
func (n *Node) Freeze() error {
	if err := n.signal(freezeSignal); err != nil {
		return err
	}
	err := PollEvery(time.Millisecond, freezeTimeout, func() error {
		if !n.process.running() {
			return nil
		}
		return checkFrozen(n.PID())
	})
	if err != nil {
		return fmt.Errorf("freeze %s: %w", n.Name, err)
	}
	return nil
}

// Thaw resumes a frozen node.
func (n *Node) Thaw() error { return n.signal(thawSignal) }

// signal sends sig to the node's process. It returns nil if the process has already exited.
func (n *Node) signal(sig syscall.Signal) error {
	if err := n.process.signal(sig); err != nil {
		return fmt.Errorf("%v to %s: %w", sig, n.Name, err)
	}
	return nil
}

// Stop sends SIGTERM and waits until the node has exited with status 0.
func (n *Node) Stop() error {
	if err := n.signal(syscall.SIGTERM); err != nil {
		return err
	}
	return n.WaitStopped()
}

// WaitStopped waits until a node that is shutting down has exited with status 0.
func (n *Node) WaitStopped() error {
	if !n.process.waitFor(exitTimeout) {
		_ = n.process.signal(syscall.SIGQUIT) // dumps its goroutines
		return fmt.Errorf("%s: still running %v after it was asked to stop; its goroutines are in its log", n.Name, exitTimeout)
	}
	if n.process.err != nil {
		return fmt.Errorf("%s: exit after it was asked to stop: %w", n.Name, n.process.err)
	}
	return nil
}

// WaitExit waits until the node has exited by itself, with a non-zero status.
func (n *Node) WaitExit(timeout time.Duration) error {
	if !n.process.waitFor(timeout) {
		return fmt.Errorf("%s: still running after %v", n.Name, timeout)
	}
	if n.process.err == nil {
		return errors.New(n.Name + ": exited with status 0")
	}
	return nil
}

// AwaitLog waits until the node has printed text. A node often logs only after it has responded or closed the
// connection, so reading the log once would be a race.
func (n *Node) AwaitLog(text string) {
	n.t.Helper()
	Await(n.t, readyTimeout, fmt.Sprintf("the log of %s says %q", n.Name, text), func() error {
		exited := !n.process.running()
		switch {
		case strings.Contains(n.Log(), text):
			return nil
		case exited:
			return Permanent(errors.New("the node has exited without that line"))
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

// Dump saves the node's status endpoints to files in dir, and then sends SIGQUIT, which terminates it with a
// goroutine dump in its log. It does nothing if the node has exited. It is meant for failed tests, and any goroutine
// may call it.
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

	_ = n.process.signal(thawSignal) // it may be frozen
	if err := n.process.signal(syscall.SIGQUIT); err != nil {
		return err
	}
	n.process.waitFor(exitTimeout)
	return nil
}

// DivergedMessage is what a node logs when its partition map conflicts with another node's. A node logs it before it is
// fenced (stops serving).
const DivergedMessage = "partition maps diverged"

// cleanup kills the process, and checks its log for crashes and diverged maps. If the test has failed, it prints
// diagnostics.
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
	for _, bad := range []string{"panic: ", "fatal error: ", "DATA RACE", DivergedMessage} {
		if strings.Contains(log, bad) {
			n.t.Errorf("%s: its log shows %q", n.Name, bad)
		}
	}

	if n.t.Failed() {
		beforeDump, _, _ := strings.Cut(log, "SIGQUIT: quit") // omit the goroutine dump
		lines := strings.Split(strings.TrimRight(beforeDump, "\n"), "\n")
		n.t.Logf("end of the log of %s:\n%s", n.Name, strings.Join(lines[max(0, len(lines)-logTailLines):], "\n"))
	}
}
