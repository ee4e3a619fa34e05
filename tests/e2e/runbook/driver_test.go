//go:build e2e

package runbook_test

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"sync"
	"testing"
	"time"

	"pipelinedht/tests/harness"
)

// driver controls a subprocess that makes calls through the Go, Python or JavaScript client. The programs are in
// tests/e2e/sdk/testdata, where driver.py describes their protocol.
type driver struct {
	table args // client options, sent with every call

	mu       sync.Mutex
	requests *json.Encoder
	calls    []func(reply) // reply callbacks, indexed by call ID
}

type args map[string]any

// reply is a message from a driver subprocess. It carries either one result of a call, or the call's completion.
type reply struct {
	ID    int
	Value json.RawMessage
	End   *string // set on completion: the error text, or "" for success
}

// driverCommands returns the command line of each language's driver program. The Go client comes from the source tree
// at module. read returns the source of the other two clients, dht.py and dht.js.
func driverCommands(t *testing.T, module string, read func(name string) string) map[string][]string {
	harness.Need(t, "python3")
	harness.Need(t, "node")
	programs := filepath.Join(module, "tests/e2e/sdk/testdata")
	dir := t.TempDir()

	must(t, os.WriteFile(dir+"/dht.py", []byte(read("dht.py")), 0o600))
	must(t, os.WriteFile(dir+"/dht.mjs", []byte(read("dht.js")), 0o600))
	if out, err := exec.Command("go", "-C", programs, "build", "-ldflags=-w", "-o", dir, "driver.go").CombinedOutput(); err != nil {
		t.Fatalf("build the driver of %s: %v\n%s", module, err, out)
	}

	return map[string][]string{
		"go":         {dir + "/driver"},
		"python":     {"env", "PYTHONPATH=" + dir, "python3", programs + "/driver.py"},
		"javascript": {"node", programs + "/driver.mjs", dir + "/dht.mjs"},
	}
}

func startDriver(t *testing.T, line []string, table args) *driver {
	cmd := exec.CommandContext(t.Context(), line[0], line[1:]...)
	cmd.Stderr = t.Output()
	in, inErr := cmd.StdinPipe()
	out, outErr := cmd.StdoutPipe()
	must(t, errors.Join(inErr, outErr, cmd.Start()))
	t.Cleanup(func() { _ = cmd.Wait() }) // an error is expected: the end of the test kills the process

	d := &driver{table: table, requests: json.NewEncoder(in)}
	go d.deliver(json.NewDecoder(out))
	return d
}

func (d *driver) deliver(replies *json.Decoder) {
	for {
		var r reply
		if replies.Decode(&r) != nil {
			return
		}
		d.mu.Lock()
		receive := d.calls[r.ID]
		d.mu.Unlock()
		receive(r)
	}
}

// start calls a method, and passes its replies to receive, which must not block.
func (d *driver) start(method string, with args, receive func(reply)) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.calls = append(d.calls, receive)
	return d.requests.Encode(args{"id": len(d.calls) - 1, "table": d.table, "call": method, "args": with})
}

// call invokes a client method and waits for it to complete. The method must produce at most one result, which is
// passed to use.
func (d *driver) call(method string, with args, use func(reply)) error {
	replies := make(chan reply, 2)
	if err := d.start(method, with, func(r reply) { replies <- r }); err != nil {
		return err
	}

	for {
		select {
		case r := <-replies:
			switch {
			case r.End == nil:
				use(r)
			case *r.End == "":
				return nil
			default:
				return fmt.Errorf("%s: %s", method, *r.End)
			}
		case <-time.After(waitTimeout):
			return fmt.Errorf("%s hangs", method)
		}
	}
}

func (d *driver) Put(key, value string) error {
	return d.call("put", args{"key": key, "value": value}, func(reply) {})
}

func (d *driver) Get(key string) (value string, found bool, err error) {
	var result json.RawMessage
	if err := d.call("get", args{"key": key}, func(r reply) { result = r.Value }); err != nil {
		return "", false, err
	}

	var record *struct{ Value string }
	if err := json.Unmarshal(result, &record); err != nil || record == nil {
		return "", false, err
	}
	return record.Value, true, nil
}

// withLock runs work while the client holds a lock.
func (d *driver) withLock(key string, ttl time.Duration, work func()) error {
	var unlockErr error
	err := d.call("lock", args{"key": key, "ttl": ttl.Seconds()}, func(held reply) {
		work()
		unlockErr = d.call("unlock", args{"id": held.ID}, func(reply) {})
	})
	return errors.Join(err, unlockErr)
}
