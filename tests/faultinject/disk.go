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

// DiskOps is a set of the kinds of system calls that wait for a disk. A plain write is not among them, because it only
// fills the page cache.
type DiskOps uint8

// The kinds of system call that a DiskRule can select.
const (
	DiskRead  DiskOps = 1 << iota // pread
	DiskWrite                     // pwrite
	DiskSync                      // fsync and fdatasync

	allDiskOps = DiskRead | DiskWrite | DiskSync
)

// diskCall is a system call that waits for its verdict.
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

// DiskRule says what happens to some kinds of calls. The zero value lets everything pass.
type DiskRule struct {
	Ops   DiskOps
	Fail  bool // with EIO
	Hang  bool // until the rule is replaced
	Delay time.Duration
}

// SyncDelay returns the rule of a disk whose every fsync takes that much longer.
func SyncDelay(delay time.Duration) DiskRule { return DiskRule{Ops: DiskSync, Delay: delay} }

// Disk injects faults into the file I/O of the processes that it starts. It acts on their system calls, so it works on
// any program, and needs neither root nor a mount.
type Disk struct {
	// dir has the files that are on the disk. Others must be spared: Go's runtime reads its cgroup's CPU limit, and the
	// whole process would stop if that hung.
	dir      string
	onThread chan func()  // runs on the thread whose children are intercepted
	hits     atomic.Int64 // calls to which a rule has applied

	mu      sync.Mutex // guards the following
	rule    DiskRule
	changed chan struct{} // closed and replaced when rule changes
}

// NewDisk returns a healthy disk for the files in dir. Its processes are killed at the end of the test.
func NewDisk(t harness.T, dir string) *Disk { return newDiskFor(t, dir, allDiskOps) }

// newDiskFor is NewDisk for rules on some kinds of calls. The others are not intercepted, and so cost nothing more.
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
		// The interception cannot be undone, so the thread stays locked, and ends with this goroutine.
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

// admit holds a call up for as long as the rule says. It returns the call's error, or 0 to let the kernel execute it.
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
