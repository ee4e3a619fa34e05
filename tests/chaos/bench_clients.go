package chaos

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"pipelinedht/tests/harness"
)

// instancesPerNode is how many instances of each client library run per node. Instances choose nodes at random, so with
// two per node there is about a 90% chance that at least one uses the victim.
const instancesPerNode = 2

// startLibraries starts calls and watches through the three client libraries. Call startTicks beforehand. Each client
// gets the addresses of all proxies, and reads the CA and token from the environment. If first is not nil, its address
// leads the list.
func (l *openLoad) startLibraries(c *cluster, first *member, rate int) {
	l.t.Helper()
	members := c.healthy(first)
	if first != nil {
		members = append([]*member{first}, members...)
	}

	// Download the Python and JavaScript clients from a node, so that they match the node's release. The Go client
	// always comes from the working tree.
	for served, name := range map[string]string{"dht.py": "dht.py", "dht.js": "dht.mjs"} {
		resp, err := c.members[0].Do("GET", "/client/"+served, nil)
		harness.Must(l.t, err)
		harness.Must(l.t, os.WriteFile(filepath.Join(c.dir, name), []byte(resp.Body), 0o644))
	}
	libs := libraries{buildGoCaller(l.t, harness.Path(l.t, "."), c.dir), c.dir, filepath.Join(c.dir, "dht.mjs")}

	instances := instancesPerNode * len(members)
	options := scriptOptions{
		libraries: libs, logDir: c.dir, addresses: proxyURLs(members), instances: instances, watches: instances, deadline: callDeadline,
	}
	callers := make(map[string]caller)
	for _, via := range []string{viaGo, viaPython, viaJavaScript} {
		callers[via] = l.startScript(via, options)
	}

	// Wait for the interpreters to start. Otherwise calls would queue up, and then all open connections at once.
	harness.Must(l.t, l.awaitWatches())
	for via, do := range callers {
		l.startCalls(via, rate, do)
	}
}

func proxyURLs(members []*member) (urls []string) {
	for _, m := range members {
		scheme := "http://"
		if m.credentials != nil {
			scheme = "https://"
		}
		urls = append(urls, scheme+m.proxy.Address)
	}
	return urls
}

// libraries locates the Go, Python and JavaScript clients of one version.
type libraries struct {
	goCaller   string // testdata/caller.go, built with the Go client
	pythonPath string
	javaScript string // path of the JavaScript module
}

// librariesOf returns the clients in the source tree at source. It builds the Go caller in dir.
func librariesOf(t harness.T, source, dir string) libraries {
	t.Helper()
	clients := filepath.Join(source, "httpapi/client")
	return libraries{buildGoCaller(t, source, dir), filepath.Join(clients, "python"), filepath.Join(clients, "javascript/node.js")}
}

// buildGoCaller builds the current testdata/caller.go against the Go client in the source tree at source, and returns
// the binary's path.
func buildGoCaller(t harness.T, source, dir string) string {
	t.Helper()
	program := filepath.Join(dir, "caller")
	build := exec.Command("go", "-C", source, "build", "-ldflags=-w", "-o", program, harness.Path(t, "tests/chaos/testdata/caller.go"))
	if out, err := build.CombinedOutput(); err != nil {
		t.Fatalf("build caller.go in %s: %v\n%s", source, err, out)
	}
	return program
}

// script is a running caller program from testdata. The program creates INSTANCES clients, starts a watch on the first
// WATCHES of them, and makes one call per input line until EOF. The driver does all scheduling and timing, so that
// every language is measured in the same way.
//
//	arguments  INSTANCES WATCHES DEADLINE_SECONDS PREFIX ADDRESS...    0 seconds means no deadline
//	input      NUMBER KIND KEY SIZE                                    a call on instance NUMBER % INSTANCES
//	output     done NUMBER
//	           failed NUMBER ERROR
//	           unknown NUMBER ERROR                                    the call may have taken effect
//	           saw INSTANCE KEY                                        a watch received the key
type script struct {
	input   io.Writer
	watches []func(key string) // callbacks for watch events, indexed by instance
	calls   atomic.Int64       // number of calls started
	pending sync.Map           // a chan error for each call, by number
	exited  chan struct{}
}

var (
	errUnknown    = errors.New("unknown outcome")
	errUnfinished = errors.New("the call has not returned")
)

type scriptOptions struct {
	libraries
	logDir    string
	addresses []string
	instances int
	watches   int
	deadline  time.Duration // per call; 0 means no deadline
}

func (o scriptOptions) command(ctx context.Context, via, testdata string) *exec.Cmd {
	line := map[string][]string{
		viaGo:         {o.goCaller},
		viaPython:     {"python3", "-B", filepath.Join(testdata, "caller.py"), "asyncio"},
		viaThreads:    {"python3", "-B", filepath.Join(testdata, "caller.py"), "threads"},
		viaJavaScript: {"node", filepath.Join(testdata, "caller.mjs"), o.javaScript},
	}[via]
	line = append(line, fmt.Sprint(o.instances), fmt.Sprint(o.watches), fmt.Sprint(o.deadline.Seconds()), tickPrefix)

	cmd := exec.CommandContext(ctx, line[0], append(line[1:], o.addresses...)...)
	cmd.Env = append(os.Environ(), "PYTHONPATH="+o.pythonPath, "NODE_EXTRA_CA_CERTS="+os.Getenv("DHT_CA"))
	return cmd
}

// startScript starts the caller program for the client named via. The program runs until the load stops.
func (l *openLoad) startScript(via string, o scriptOptions) caller {
	l.t.Helper()
	s := &script{exited: make(chan struct{})}
	for range o.watches {
		s.watches = append(s.watches, l.addWatch(via))
	}
	log, err := os.Create(filepath.Join(o.logDir, via+".log"))
	harness.Must(l.t, err)
	defer log.Close()

	cmd := o.command(l.ctx, via, harness.Path(l.t, "tests/chaos/testdata"))
	cmd.Stderr = log
	s.input, err = cmd.StdinPipe()
	harness.Must(l.t, err)
	output, err := cmd.StdoutPipe()
	harness.Must(l.t, err)
	harness.Must(l.t, cmd.Start())

	l.running.Go(func() {
		defer close(s.exited)
		for lines := bufio.NewScanner(output); lines.Scan(); {
			if !s.handle(lines.Text()) && l.ctx.Err() == nil {
				l.t.Errorf("%s prints %q", via, lines.Text())
			}
		}
		if err := cmd.Wait(); l.ctx.Err() == nil {
			l.t.Errorf("%s has exited: %v; see %s", via, err, log.Name())
		}
	})
	return s.call
}

func (s *script) call(c call) error {
	number := int(s.calls.Add(1))
	done := make(chan error, 1)
	s.pending.Store(number, done)
	if _, err := fmt.Fprintln(s.input, number, c.kind, c.key, c.size); err != nil {
		return err
	}

	select {
	case err := <-done:
		return err
	case <-s.exited:
		return errUnfinished
	}
}

// handle acts on a line of output, and reports whether it is valid.
func (s *script) handle(line string) bool {
	verb, rest, _ := strings.Cut(line, " ")
	digits, text, _ := strings.Cut(rest, " ")
	number, err := strconv.Atoi(digits)
	if err != nil {
		return false
	}
	if verb == "saw" {
		s.watches[number](text)
		return true
	}

	done, ok := s.pending.LoadAndDelete(number)
	if !ok {
		return false
	}
	switch verb {
	case "failed":
		err = errors.New(text)
	case "unknown":
		err = fmt.Errorf("%w: %s", errUnknown, text)
	}
	done.(chan error) <- err
	return true
}
