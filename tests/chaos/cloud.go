package chaos

import (
	"fmt"
	"os"
	"time"

	"pipelinedht/tests/harness"
)

// Cloud gives any servers on this machine the latencies of a network and of remote disks. It is for benchmarks.
type Cloud struct {
	t         harness.T
	roundTrip time.Duration
	net       *network
	disk      *disk
}

// NewCloud returns a Cloud that adds these delays until the end of the test. Its disk has the files below dir.
func NewCloud(t harness.T, dir string, roundTrip, fsync time.Duration) *Cloud {
	t.Helper()
	// To intercept reads and writes too would slow down only the programs that use pread and pwrite.
	c := &Cloud{t: t, roundTrip: roundTrip, net: newNetwork(), disk: newDiskFor(t, dir, diskSync)}
	c.net.opaque = true
	t.Cleanup(c.net.close)
	c.disk.set(syncDelay(fsync))
	return c
}

// StartProcess is a harness.Starter for a process whose fsyncs are delayed, like those of its children.
func (c *Cloud) StartProcess(line, env []string, log *os.File) (*harness.Process, error) {
	return c.disk.startProcess(line, env, log)
}

// Proxy returns an address that is one round trip away from target. The caller's side must be the first to send.
func (c *Cloud) Proxy(target string) string {
	c.t.Helper()
	p := c.net.newProxy(target, fmt.Sprint("localhost:", harness.FreePort(c.t)))

	// No proxy is told its server's process, so the servers count as outsiders too.
	c.net.set(rule{delay: c.roundTrip / 2}, route{outsiders, p.name}, route{p.name, outsiders})
	harness.Must(c.t, p.serve(target))
	return p.address
}
