package main

import (
	"context"
	"errors"
	"fmt"
	"math"
	"net/http"
	"os"
	"os/exec"
	"sync"
	"syscall"
	"time"

	"github.com/spf13/cobra"

	"pipelinedht/cmd/internal/shell"
	"pipelinedht/httpapi/client"
)

const (
	exitUnavailable = 125 // no node responded; timeout(1) and env(1) also use 125 for their own failures
	exitNotStarted  = 127 // COMMAND cannot be started, as in a shell
	exitSignalled   = 128 // plus the number of the signal that ended COMMAND

	// killDelay is the time between SIGTERM and SIGKILL for COMMAND and its children.
	killDelay = 5 * time.Second
	// unlockTimeout bounds the release of the lock. If that fails, the lock expires.
	unlockTimeout = 5 * time.Second
)

func lockCommand(p *program) *cobra.Command {
	f := newKeyFlags(false)
	var ttl time.Duration
	f.durationVar(&ttl, "ttl", "", 30*time.Second, "`TIME` lease: the lock expires this long after this machine fails")
	cmd := &cobra.Command{
		Use:   "lock KEY -- COMMAND [ARG...]",
		Short: "Run a command under a distributed lock",
		Long: `Acquire the lock KEY, waiting if it is held, and run COMMAND. The lock is renewed until COMMAND ends. ` + lockStopHelp + `

A paused holder can lose the lock without noticing. So DHT_LOCK_TOKEN has a fencing token, which increases with each
holder. Pass it to the protected resource, which must reject tokens lower than the highest it has seen.

The exit status is that of COMMAND, or
  1    the lock was lost
  4    others held the lock for the whole --timeout
  125  no node responded within --timeout`,
		Example: `dht lock nightly -- ./report.sh
dht lock nightly --timeout 1s -- ./report.sh   # on several machines: one runs it`,
		Args:                  operands(2, -1),
		DisableFlagsInUseLine: true, // flags must not follow COMMAND
	}
	addFlagGroups(cmd, f.flagGroup, f.node.flags(0))
	p.registerCompletion(cmd, &f.node)
	cmd.RunE = p.runE(func(cmd *cobra.Command, args []string) error {
		key, err := f.key(args[0])
		switch {
		case err != nil:
			return err
		case cmd.ArgsLenAtDash() != 1:
			return fmt.Errorf("%w: put -- between KEY and COMMAND", errUsage)
		case ttl < time.Second:
			return fmt.Errorf("%w: --ttl %v: the minimum is 1s", errUsage, ttl)
		}
		timeout := f.node.timeout
		if timeout > 0 {
			f.node.timeout = 0 // --timeout limits the wait for the lock, not COMMAND
		}
		return p.connect(cmd, &f.node, func(ctx context.Context, c *client.Client) error {
			waiter := lockWaiter{program: p, client: c, key: key}
			lock, err := waiter.acquire(ctx, ttl, timeout)
			if err != nil {
				return err
			}
			return p.runLocked(lock, args[1:])
		})
	})
	return cmd
}

// lockWaiter waits for a lock, and finds out why it is not granted: others hold it, or no node responds.
//
// Client.Lock cannot distinguish the two, because it long-polls until the lock is free. So the waiter also polls
// the key, which has a value while the lock is held.
type lockWaiter struct {
	*program
	client *client.Client
	key    string
	held   bool // a poll has seen the lock held
	stuck  bool // the last poll found a value without a TTL, which never expires
	warned bool // of that
}

const (
	lockPollInterval = 5 * time.Second
	lockPollTimeout  = 3 * time.Second
)

// acquire waits for the lock until waitCtx is done or timeout has passed (0: no limit). The lock outlives waitCtx,
// which the first signal cancels: once the lock is held, signals are for COMMAND.
func (w *lockWaiter) acquire(waitCtx context.Context, ttl, timeout time.Duration) (*client.Lock, error) {
	ctx, cancel := context.WithCancel(context.WithoutCancel(waitCtx))
	limitCtx := waitCtx
	if timeout > 0 {
		var release context.CancelFunc
		limitCtx, release = context.WithTimeout(waitCtx, timeout)
		defer release()
	}
	stop := context.AfterFunc(limitCtx, cancel)
	pollCtx, stopPolling := context.WithCancel(ctx)
	var polling sync.WaitGroup
	polling.Go(func() { w.reportWait(pollCtx) })
	lock, err := w.client.Lock(ctx, w.key, ttl)
	stopPolling()
	polling.Wait()
	switch inTime := stop(); {
	case inTime && err == nil:
		return lock, nil
	case inTime && isBadTLS(err): // no node has responded, nor will one
		w.warnf("cannot request the lock %q: %s", w.key, describeError(err, false))
		return nil, exitStatus(exitUnavailable)
	case inTime:
		return nil, err
	case err == nil: // granted, but its context is cancelled, so it is not renewed
		_ = unlock(lock) // otherwise it expires
		err = context.Canceled
	}
	if waitCtx.Err() != nil {
		fmt.Fprintf(w.stderr, "dht: interrupted. If this process acquired the lock %q just then, it expires after %v\n", w.key, ttl)
		return nil, exitStatus(w.exitCode(err))
	}
	if err := w.poll(waitCtx); err != nil {
		fmt.Fprintf(&terminalWriter{to: w.stderr}, "dht: cannot read the lock %q: %s\n", w.key, describeError(err, false))
		return nil, exitStatus(exitUnavailable)
	}
	if !w.held {
		fmt.Fprintf(w.stderr, "dht: no node granted the lock %q within %v, though it is free: try again\n", w.key, timeout)
		return nil, exitStatus(exitUnavailable)
	}
	fmt.Fprintf(w.stderr, "dht: others held the lock %q for %v\n", w.key, timeout)
	w.warnIfStuck()
	return nil, exitStatus(exitConditionFailed)
}

// reportWait prints why the lock is not granted, each time the reason changes. It prints nothing during the first
// second.
func (w *lockWaiter) reportWait(ctx context.Context) {
	wasHeld, wasFailing := false, false
	for wait := time.Second; ; wait = lockPollInterval {
		select {
		case <-time.After(wait):
		case <-ctx.Done():
			return
		}
		err := w.poll(ctx)
		if ctx.Err() != nil {
			return
		}
		isHeld, isFailing := err == nil && w.held, err != nil
		if isFailing && !wasFailing {
			fmt.Fprintf(&terminalWriter{to: w.stderr}, "dht: cannot request the lock %q, retrying: %s\n", w.key, describeError(err, false))
		}
		if isHeld && !wasHeld {
			w.noticef("waiting for the lock %q: it is held", w.key)
			w.warnIfStuck()
		}
		wasHeld, wasFailing = isHeld, isFailing
	}
}

// warnIfStuck says, once, that the wait may never end.
func (w *lockWaiter) warnIfStuck() {
	if w.stuck && !w.warned {
		w.warned = true
		w.warnf("the key %q has no TTL, so it never expires. If nobody uses it: dht del %s", truncate(w.key), shell.Operand(w.key))
	}
}

// poll records whether the lock is held.
func (w *lockWaiter) poll(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, lockPollTimeout)
	defer cancel()
	value, err := w.client.Get(ctx, w.key)
	w.stuck = value.Found && value.TTL == 0
	if httpStatus(err) == http.StatusForbidden {
		// A lock needs only the permission to write. A renewal of a version that no value has changes nothing, and
		// its error names the current one.
		const impossible = math.MaxUint64
		renewErr, ok := errors.AsType[*client.Error](w.client.Renew(ctx, w.key, time.Second, client.Condition{IfVersion: impossible}))
		if ok && renewErr.Is(client.ErrCondition) {
			value.Found, err = renewErr.Version != 0, nil
		}
	}
	if err == nil {
		w.held = w.held || value.Found
	}
	return err
}

// runLocked runs a command until it exits or the lock is lost, and releases the lock.
func (p *program) runLocked(lock *client.Lock, argv []string) error {
	cmd := exec.Command(argv[0], argv[1:]...)
	cmd.Stdin, cmd.Stdout, cmd.Stderr = p.stdin, unfiltered(p.stdout), unfiltered(p.stderr)
	if terminal, ok := p.stdin.(*terminalReader); ok {
		cmd.Stdin = terminal.Reader
	}
	cmd.Env = append(os.Environ(), fmt.Sprintf("DHT_LOCK_TOKEN=%d", lock.Token()))
	cmd.WaitDelay = killDelay

	err := supervise(lock.Context(), cmd)
	lost := errors.Is(context.Cause(lock.Context()), client.ErrLockLost)
	unlockErr := unlock(lock)
	switch {
	case lost || errors.Is(unlockErr, client.ErrCondition):
		return fmt.Errorf("%w: others may have held it before %s ended", client.ErrLockLost, argv[0])
	case cmd.ProcessState == nil:
		fmt.Fprintln(p.stderr, "dht:", err)
		return exitStatus(exitNotStarted)
	case unlockErr != nil:
		p.warnf("cannot release the lock, so it is held until it expires: %s", describeError(unlockErr, false))
	}
	status := cmd.ProcessState.ExitCode()
	if waitStatus, ok := cmd.ProcessState.Sys().(syscall.WaitStatus); ok && waitStatus.Signaled() {
		status = exitSignalled + int(waitStatus.Signal())
	}
	if status == exitOK {
		return nil
	}
	return exitStatus(status)
}

func unlock(lock *client.Lock) error {
	ctx, cancel := context.WithTimeout(context.Background(), unlockTimeout)
	defer cancel()
	return lock.Unlock(ctx)
}
