package faultinject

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
	net       *Network
	disk      *Disk
}

// NewCloud returns a Cloud that adds these delays until the end of the test. Its disk has the files below dir.
func NewCloud(t harness.T, dir string, roundTrip, fsync time.Duration) *Cloud {
	t.Helper()
	// To intercept reads and writes too would slow down only the programs that use pread and pwrite.
	c := &Cloud{t: t, roundTrip: roundTrip, net: NewNetwork(), disk: newDiskFor(t, dir, DiskSync)}
	c.net.Opaque = true
	t.Cleanup(c.net.Close)
	c.disk.Set(SyncDelay(fsync))
	return c
}

// StartProcess is a harness.Starter for a process whose fsyncs are delayed, like those of its children.
func (c *Cloud) StartProcess(line, env []string, log *os.File) (*harness.Process, error) {
	return c.disk.StartProcess(line, env, log)
}

// Proxy returns an address that is one round trip away from target. The caller's side must be the first to send.
func (c *Cloud) Proxy(target string) string {
	c.t.Helper()
	p := c.net.NewProxy(target, fmt.Sprint("localhost:", harness.FreePort(c.t)))

	// No proxy is told its server's process, so the servers count as Outsiders too.
	c.net.Set(Rule{Delay: c.roundTrip / 2}, Route{Outsiders, p.Name}, Route{p.Name, Outsiders})
	harness.Must(c.t, p.Serve(target))
	return p.Address
}
