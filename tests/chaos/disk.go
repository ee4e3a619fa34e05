package chaos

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

// diskOps is a set of the kinds of system calls that wait for a disk. A plain write is not among them, because it only
// fills the page cache.
type diskOps uint8

const (
	diskRead  diskOps = 1 << iota // pread
	diskWrite                     // pwrite
	diskSync                      // fsync and fdatasync

	allDiskOps = diskRead | diskWrite | diskSync
)

// diskCall is a system call that waits for its verdict.
type diskCall struct {
	op     diskOps
	thread uint32
	fd     uint64
}

// isBelow reports whether the call's file is in a directory or below it.
func (c diskCall) isBelow(dir string) bool {
	path, err := os.Readlink(fmt.Sprintf("/proc/%d/fd/%d", c.thread, c.fd))
	return err == nil && strings.HasPrefix(path, dir+"/")
}

// diskRule says what happens to some kinds of calls. The zero value lets everything pass.
type diskRule struct {
	ops   diskOps
	fail  bool // with EIO
	hang  bool // until the rule is replaced
	delay time.Duration
}

// syncDelay returns the rule of a disk whose every fsync takes that much longer.
func syncDelay(delay time.Duration) diskRule { return diskRule{ops: diskSync, delay: delay} }

// disk injects faults into the file I/O of the processes that it starts. It acts on their system calls, so it works on
// any program, and needs neither root nor a mount.
type disk struct {
	// dir has the files that are on the disk. Others must be spared: Go's runtime reads its cgroup's CPU limit, and the
	// whole process would stop if that hung.
	dir      string
	onThread chan func()  // runs on the thread whose children are intercepted
	hits     atomic.Int64 // calls to which a rule has applied

	mu      sync.Mutex // guards the following
	rule    diskRule
	changed chan struct{} // closed and replaced when rule changes
}

// newDisk returns a healthy disk for the files in dir. Its processes are killed at the end of the test.
func newDisk(t harness.T, dir string) *disk { return newDiskFor(t, dir, allDiskOps) }

// newDiskFor is newDisk for rules on some kinds of calls. The others are not intercepted, and so cost nothing more.
func newDiskFor(t harness.T, dir string, ops diskOps) *disk {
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

// checkDiskFaults returns an error if this system cannot inject disk faults.
func checkDiskFaults() error {
	d, err := openDisk("", allDiskOps)
	if err == nil {
		d.close()
	}
	return err
}

func openDisk(dir string, ops diskOps) (*disk, error) {
	d := &disk{dir: dir, onThread: make(chan func()), changed: make(chan struct{})}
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

func (d *disk) close() {
	d.heal()
	close(d.onThread)
}

// startProcess is a harness.Starter for a process on this disk.
func (d *disk) startProcess(line, env []string, log *os.File) (p *harness.Process, err error) {
	started := make(chan struct{})
	d.onThread <- func() {
		p, err = harness.StartProcess(line, env, log)
		close(started)
	}
	<-started
	return p, err
}

// set replaces the rule, and releases the calls that hang.
func (d *disk) set(r diskRule) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.rule = r
	close(d.changed)
	d.changed = make(chan struct{})
}

func (d *disk) heal() { d.set(diskRule{}) }

// admit holds a call up for as long as the rule says. It returns the call's error, or 0 to let the kernel execute it.
func (d *disk) admit(c diskCall) syscall.Errno {
	d.mu.Lock()
	r := d.rule
	changed := d.changed
	d.mu.Unlock()
	if r.ops&c.op == 0 || !c.isBelow(d.dir) {
		return 0
	}

	d.hits.Add(1)
	switch {
	case r.fail:
		return syscall.EIO
	case r.hang:
		<-changed
	default:
		sleepExactly(r.delay)
	}
	return 0
}
