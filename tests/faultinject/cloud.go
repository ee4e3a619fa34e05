package faultinject

import (
	"fmt"
	"os"
	"time"

	"pipelinedht/tests/harness"
)

// Cloud adds network and remote-disk latency to servers that run on this machine, for benchmarks.
type Cloud struct {
	t         harness.T
	roundTrip time.Duration
	net       *Network
	disk      *Disk
}

// NewCloud returns a Cloud that adds the given delays until the test ends. The fsync delay applies to files below dir.
func NewCloud(t harness.T, dir string, roundTrip, fsync time.Duration) *Cloud {
	t.Helper()
	// Intercept only syncs. Intercepting pread and pwrite would penalize only the programs that use those calls.
	c := &Cloud{t: t, roundTrip: roundTrip, net: NewNetwork(), disk: newDiskFor(t, dir, DiskSync)}
	c.net.Opaque = true
	c.net.window = 1024 // with a long round trip, a full window would add to the delay
	t.Cleanup(c.net.Close)
	c.disk.Set(SyncDelay(fsync))
	return c
}

// StartProcess is a harness.Starter that delays the fsyncs of the new process and its children.
func (c *Cloud) StartProcess(line, env []string, log *os.File) (*harness.Process, error) {
	return c.disk.StartProcess(line, env, log)
}

// Proxy starts a proxy that adds the round-trip delay to connections to target, and returns its address. It works only
// for protocols in which the client sends first.
func (c *Cloud) Proxy(target string) string {
	c.t.Helper()
	p := c.net.NewProxy(target, fmt.Sprint("localhost:", harness.FreePort(c.t)))

	// SetPID is never called on these proxies, so connections between servers also count as coming from Outsiders.
	c.net.Set(Rule{Delay: c.roundTrip / 2}, Route{Outsiders, p.Name}, Route{p.Name, Outsiders})
	harness.Must(c.t, p.Serve(target))
	return p.Address
}
