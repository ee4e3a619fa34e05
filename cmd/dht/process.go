package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"os/signal"
	"runtime/debug"
	"strings"
	"sync/atomic"
	"syscall"
	"time"

	"pipelinedht/cmd/internal/node"
	"pipelinedht/partition"
)

// interruptible returns a context that ends with SIGINT or SIGTERM. A second signal ends the process at once,
// and what it has begun to write or to clear away stays as it is.
func interruptible(ctx context.Context) (context.Context, context.CancelFunc) {
	ctx, cancel := signal.NotifyContext(ctx, syscall.SIGINT, syscall.SIGTERM)
	context.AfterFunc(ctx, func() { time.AfterFunc(impatience, cancel) })
	return ctx, func() {
		if ctx.Err() == nil { // else the same signal may come once more while the command clears away
			cancel()
		}
	}
}

// impatience is how long after the first signal Ctrl-C ends a process at once. What comes earlier is the same
// Ctrl-C once more: it goes to all processes of a terminal, and some of them pass it on.
const impatience = time.Second

// untilStopped returns a context for a node. It ends when the node is told to stop.
//
//	SIGTERM, SIGINT              the node stops in order. SIGTERM again changes nothing: "timeout" and others send it
//	                             twice. Ctrl-C again, a second later, ends the process.
//	SIGHUP                       its terminal was closed: the same. Without a terminal, or with nohup, nothing happens:
//	                             other programs then open their log files again, and a node has none.
//	SIGPIPE, SIGTTOU, SIGXFSZ    ignored: the write that they are about returns an error.
//	SIGQUIT                      Go prints all goroutines. The process ends by SIGABRT, as in a crash.
//	SIGTSTP, SIGCONT             the process stands still and goes on. The other nodes take over meanwhile.
//	all others                   Go ignores them.
func untilStopped(ctx context.Context) context.Context {
	signal.Ignore(syscall.SIGPIPE, syscall.SIGTTOU)
	signals := make(chan os.Signal, 1)
	signal.Notify(signals, syscall.SIGTERM, syscall.SIGINT)
	if tty, err := os.Open("/dev/tty"); err != nil {
		signal.Ignore(syscall.SIGHUP)
	} else if tty.Close(); !signal.Ignored(syscall.SIGHUP) {
		signal.Notify(signals, syscall.SIGHUP)
	}
	ctx, cancel := context.WithCancel(ctx)
	go func() {
		<-signals
		cancel()
		began := time.Now()
		for s := range signals {
			if s == syscall.SIGINT && time.Since(began) > impatience {
				os.Exit(exitError)
			}
		}
	}()
	return ctx
}

// By default a Go program that panics ends with exit status 2, which is our exitUsage. A supervisor would
// then take the crash of a node for a wrong setting, and never restart it. A script would believe that its
// put had changed nothing. So a crash ends the process by SIGABRT instead. Crashes are: a panic in any
// goroutine, an error of Go's runtime such as too little memory, and SIGQUIT. Go also prints the stacks of
// all goroutines.

// crashMode is Go's name for this mode, also in the environment variable GOTRACEBACK.
const crashMode = "crash"

// endCrashesBySignal makes the process end by SIGABRT when it crashes.
func endCrashesBySignal() { debug.SetTraceback(crashMode) }

// writeNoCore prevents a core file when a node crashes. A core file contains secrets and values, takes
// gigabytes, and may be written to the data directory. GOTRACEBACK=crash in the environment allows it.
//
// Only nodes call it, because dht lock starts other programs, and they would inherit the limit.
func (p *program) writeNoCore() {
	if chosen, _ := p.lookup("GOTRACEBACK"); chosen == crashMode {
		return
	}
	var limit syscall.Rlimit
	if err := syscall.Getrlimit(syscall.RLIMIT_CORE, &limit); err == nil {
		// No core file is that small. With 0, Linux would still pass the memory to a program, such as apport,
		// if core_pattern names one. With 1 it does not.
		limit.Cur = min(1, limit.Max)
		_ = syscall.Setrlimit(syscall.RLIMIT_CORE, &limit) // a limit within Max is always accepted
	}
}

// output writes what a node prints, in the background. If a pipe is not read, a node that waits for it would
// stand still at the next line of its log. Lines for which there is no room are counted and left out.
type output struct {
	writes chan func()
	lost   atomic.Int64 // lines since the last one that was written
}

const (
	// outputLines may wait to be written.
	outputLines = 1024
	// flushTimeout is how long the last lines of a process may take.
	flushTimeout = time.Second
)

func newOutput() *output {
	o := &output{writes: make(chan func(), outputLines)}
	go func() {
		for write := range o.writes {
			write()
		}
	}()
	return o
}

// outputWriter is an io.Writer for whole lines.
type outputWriter struct {
	*output
	to io.Writer
}

// Write never fails and never waits.
func (w outputWriter) Write(line []byte) (int, error) {
	line = bytes.Clone(line)
	select {
	case w.writes <- func() {
		if n := w.lost.Swap(0); n > 0 {
			fmt.Fprintf(w.to, "dht: %d lines were dropped here, because the output was not read in time\n", n)
		}
		_, _ = w.to.Write(line) // there is no other place to report it
	}:
	default:
		w.lost.Add(1)
	}
	return len(line), nil
}

// flush waits until everything is written, but not for long.
func (o *output) flush() {
	timeout := time.After(flushTimeout)
	written := make(chan struct{})
	select {
	case o.writes <- func() { close(written) }:
	case <-timeout:
		return
	}
	select {
	case <-written:
	case <-timeout:
	}
}

// systemdService tells systemd the state of this process, as sd_notify(3) does. The unit needs Type=notify.
// The value is the path of systemd's socket, or "" if systemd has not started the process. Errors are
// ignored, because there is no one to report them to.
type systemdService string

func (p *program) systemdService() systemdService {
	socket, _ := p.lookup("NOTIFY_SOCKET")
	return systemdService(socket)
}

func (s systemdService) tell(state string) {
	if s == "" {
		return
	}
	if c, err := net.Dial("unixgram", string(s)); err == nil {
		_, _ = c.Write([]byte(state))
		c.Close()
	}
}

// tellReady tells systemd when the node is ready. Until then "systemctl status" shows what the node waits
// for. A node that was told to leave its cluster waits for nothing, so it counts as started.
func (s systemdService) tellReady(ctx context.Context, ready func() error) {
	said := ""
	for s != "" && ctx.Err() == nil {
		err := ready()
		if err == nil || errors.Is(err, node.ErrLeft) {
			s.tell("READY=1\nSTATUS=")
			return
		}
		if why := strings.TrimPrefix(err.Error(), partition.ErrUnavailable.Error()+": "); why != said {
			said = why
			s.tell("STATUS=" + strings.ReplaceAll(why, "\n", " "))
		}
		time.Sleep(100 * time.Millisecond)
	}
}

// closingTime is how long a node may need to close its files, after it has handed over to other nodes.
const closingTime = 15 * time.Second

// tellStopping tells systemd that the node stops, and how long this may take. TimeoutStopSec in the unit fits
// the default of --shutdown-timeout. Without this message, systemd would kill a node that has more time.
func (s systemdService) tellStopping(timeout time.Duration) {
	s.tell(fmt.Sprintf("STOPPING=1\nEXTEND_TIMEOUT_USEC=%d", (timeout + closingTime).Microseconds()))
}
