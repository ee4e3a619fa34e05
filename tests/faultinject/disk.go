package faultinject

import (
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"pipelinedht/tests/harness"
)

// DiskOps is a bit set of the kinds of system call that wait for a disk. It omits write(2), which only fills the page
// cache.
type DiskOps uint8

// The kinds of system call that a DiskRule can select.
const (
	DiskRead  DiskOps = 1 << iota // pread
	DiskWrite                     // pwrite
	DiskSync                      // fsync and fdatasync

	allDiskOps = DiskRead | DiskWrite | DiskSync
)

// diskCall is an intercepted system call, blocked until Disk.admit returns.
type diskCall struct {
	op     DiskOps
	thread uint32
	fd     uint64
}

// isBelow reports whether the call's file is in a directory or below it.
func (c diskCall) isBelow(dir string) bool {
	path, err := os.Readlink(fmt.Sprintf("/proc/%d/fd/%d", c.thread, c.fd))
	return err == nil && strings.HasPrefix(path, dir+"/")
}

// DiskRule describes the fault to inject into the system calls in Ops. The zero value injects nothing.
type DiskRule struct {
	Ops   DiskOps
	Fail  bool // return EIO
	Hang  bool // block until the rule is replaced
	Delay time.Duration
}

// SyncDelay returns a rule that adds delay to every fsync and fdatasync.
func SyncDelay(delay time.Duration) DiskRule { return DiskRule{Ops: DiskSync, Delay: delay} }

// Disk injects faults into the file I/O of the processes that it starts. It acts on their system calls, so it works on
// any program, and needs neither root nor a mount.
type Disk struct {
	// dir limits faults to the files below it. Other files must keep working: the Go runtime reads its cgroup's CPU
	// limit, and the whole process would stop if that read hung.
	dir      string
	onThread chan func()  // functions to run on the thread that has the seccomp filter
	hits     atomic.Int64 // number of calls that a rule has affected

	mu      sync.Mutex // guards the following
	rule    DiskRule
	changed chan struct{} // closed and replaced when rule changes
}

// NewDisk returns a healthy disk for the files in dir. Its processes are killed at the end of the test.
func NewDisk(t harness.T, dir string) *Disk { return newDiskFor(t, dir, allDiskOps) }

// newDiskFor is like NewDisk, but intercepts only the system calls in ops, so other calls have no overhead.
func newDiskFor(t harness.T, dir string, ops DiskOps) *Disk {
	t.Helper()
	dir, err := filepath.Abs(dir)
	harness.Must(t, err)
	dir, err = filepath.EvalSymlinks(dir)
	harness.Must(t, err)

	d, err := openDisk(dir, ops)
	harness.Must(t, err)
	t.Cleanup(d.close)
	return d
}

// CheckDiskFaults returns an error if this system cannot inject disk faults.
func CheckDiskFaults() error {
	d, err := openDisk("", allDiskOps)
	if err == nil {
		d.close()
	}
	return err
}

func openDisk(dir string, ops DiskOps) (*Disk, error) {
	d := &Disk{dir: dir, onThread: make(chan func()), changed: make(chan struct{})}
	intercepted := make(chan error)
	go func() {
		// A seccomp filter cannot be removed, so never unlock the thread. It exits with this goroutine.
		runtime.LockOSThread()
		err := interceptDiskCalls(ops, d.admit)
		intercepted <- err
		if err != nil {
			return
		}
		for f := range d.onThread {
			f()
		}
	}()
	return d, <-intercepted
}

func (d *Disk) close() {
	d.Heal()
	close(d.onThread)
}

// StartProcess is a harness.Starter for a process on this disk.
func (d *Disk) StartProcess(line, env []string, log *os.File) (p *harness.Process, err error) {
	started := make(chan struct{})
	d.onThread <- func() {
		p, err = harness.StartProcess(line, env, log)
		close(started)
	}
	<-started
	return p, err
}

// Set replaces the rule, and releases the calls that hang.
func (d *Disk) Set(r DiskRule) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.rule = r
	close(d.changed)
	d.changed = make(chan struct{})
}

// Heal removes the rule and releases any hanging calls.
func (d *Disk) Heal() { d.Set(DiskRule{}) }

// Hits returns the number of system calls that rules have affected so far.
func (d *Disk) Hits() int64 { return d.hits.Load() }

// admit applies the current rule to c, blocking if necessary. It returns the error to inject, or 0 to let the kernel
// execute the call.
func (d *Disk) admit(c diskCall) syscall.Errno {
	d.mu.Lock()
	r := d.rule
	changed := d.changed
	d.mu.Unlock()
	if r.Ops&c.op == 0 || !c.isBelow(d.dir) {
		return 0
	}

	d.hits.Add(1)
	switch {
	case r.Fail:
		return syscall.EIO
	case r.Hang:
		<-changed
	default:
		sleepExactly(r.Delay)
	}
	return 0
}
