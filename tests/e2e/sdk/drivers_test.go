//go:build e2e

package sdk_test

import (
	"bufio"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"pipelinedht/tests/harness"
)

// driver is a program from testdata that calls the client of one language on behalf of a test. They exchange
// lines of JSON. A driver is safe for concurrent use.
type driver struct {
	language string
	send     func(line []byte) error
	exited   chan struct{}

	mu    sync.Mutex
	calls []*call // by id
}

// target configures the client that makes a call.
type target struct {
	Nodes   []string `json:"nodes"`
	Token   string   `json:"token,omitempty"`
	Timeout float64  `json:"timeout,omitempty"` // seconds

	RetryAllWrites bool `json:"retryAllWrites,omitempty"`
	Merge          bool `json:"merge,omitempty"` // only for JavaScript
}

// args are the arguments of a call.
type args map[string]any

// call is one call of a client's method. A method such as follow yields several results.
type call struct {
	name   string
	driver *driver
	id     int
	lines  chan driverLine
}

// driverLine is a line of a driver's output: a result, or the end of a call.
type driverLine struct {
	ID    int             `json:"id"`
	Value json.RawMessage `json:"value"`
	End   *string         `json:"end"` // set at the end: the error, or "" for success
}

func startDriver(t *testing.T, program, env []string) *driver {
	t.Helper()
	cmd := exec.Command(program[0], program[1:]...)
	cmd.Env = append(os.Environ(), env...)
	// Force a pipe. If Node inherited stderr, it would make the descriptor non-blocking, which truncates the test's
	// output.
	cmd.Stderr = io.MultiWriter(os.Stderr)
	in, err := cmd.StdinPipe()
	must(t, err)
	out, err := cmd.StdoutPipe()
	must(t, err)
	must(t, cmd.Start())

	d := &driver{exited: make(chan struct{}), send: func(line []byte) error {
		_, err := in.Write(append(line, '\n'))
		return err
	}}
	go func() {
		defer close(d.exited)
		for lines := bufio.NewReader(out); ; {
			line, err := lines.ReadBytes('\n')
			if err != nil {
				return
			}
			d.deliver(line)
		}
	}()

	t.Cleanup(func() {
		_ = cmd.Process.Kill()
		<-d.exited
		_ = cmd.Wait() // it was killed
	})

	d.warmUp(t)
	return d
}

// warmUp makes a throwaway call, so that the runtime loads its HTTP client. On a busy machine, loading can exceed the
// second that a client allows its first node, and the test's first call would go to the next node.
func (d *driver) warmUp(t *testing.T) {
	t.Helper()
	node := harness.NewServer(t, http.NotFoundHandler())
	d.do(t, target{Nodes: []string{node.URL}}, "get", args{"key": "k"})
}

// deliver routes a line of the driver's output to its call.
func (d *driver) deliver(line []byte) {
	var one driverLine
	if err := json.Unmarshal(line, &one); err != nil {
		panic(fmt.Sprintf("the driver prints %s: %v", line, err))
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	d.calls[one.ID].lines <- one
}

// start calls a method without waiting for a result.
func (d *driver) start(t *testing.T, dst target, name string, with args) *call {
	t.Helper()
	results := 10_000 // so that deliver does not block on a call that nobody reads
	if name == "get" || name == "put" || name == "batch" {
		results = 2 // a result and the end; a test makes thousands of these calls
	}
	d.mu.Lock()
	c := &call{name, d, len(d.calls), make(chan driverLine, results)}
	d.calls = append(d.calls, c)
	d.mu.Unlock()
	line, err := json.Marshal(args{"id": c.id, "table": dst, "call": name, "args": with})
	must(t, err)
	must(t, d.send(line))
	return c
}

// next returns the next result as JSON, or "" and the error with which the call has ended.
func (c *call) next(t *testing.T) (result, end string) {
	t.Helper()
	select {
	case one := <-c.lines:
		if one.End != nil {
			return "", *one.End
		}
		return string(one.Value), ""
	case <-c.driver.exited:
		t.Fatalf("%s: the program with the client has ended", c.name)
	case <-time.After(time.Minute):
		t.Fatalf("%s: no result for a minute", c.name)
	}
	return "", ""
}

// do calls a method that has one result, and returns this result or the error.
func (d *driver) do(t *testing.T, dst target, name string, with args) (result, end string) {
	t.Helper()
	c := d.start(t, dst, name, with)
	if result, end = c.next(t); result != "" {
		_, end = c.next(t)
	}
	return result, end
}

// expect fails the test unless a call has this result, or this kind of error.
func (d *driver) expect(t *testing.T, dst target, name string, with args, want string) {
	t.Helper()
	result, end := d.do(t, dst, name, with)
	if kind, _, _ := strings.Cut(end, ":"); result+kind != want {
		t.Errorf("%s %v: got %s %s, want %s", name, with, result, end, want)
	}
}

// muxCalls returns how many responses the node_merge driver has received on multiplexed connections.
func (d *driver) muxCalls(t *testing.T) int {
	t.Helper()
	result, _ := d.do(t, target{Nodes: []string{}}, "merged", args{})
	count, err := strconv.Atoi(result)
	must(t, err)
	return count
}

// await waits until a watch shows this state.
func (c *call) await(t *testing.T, want string) {
	t.Helper()
	for state := ""; state != want; {
		var end string
		if state, end = c.next(t); state == "" {
			t.Fatalf("%s has ended before it showed %s: %s", c.name, want, end)
		}
	}
}
