package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"os/signal"
	"slices"
	"sync"
	"syscall"
	"time"

	"github.com/spf13/cobra"

	"pipelinedht/httpapi/client"
)

const (
	exitNotAsked   = 125 // no node could be asked; timeout(1) and env(1) report their own failures by it, too
	exitNotStarted = 127 // COMMAND cannot be started; as shells say it
	exitSignalled  = 128 // and the number of the signal that has ended COMMAND

	// endTime is how long COMMAND may take to end once the lock is lost. Then it is killed.
	endTime = 5 * time.Second
	// unlockTime is how long to try to give the lock back. If that fails its time will be over.
	unlockTime = 5 * time.Second
)

func lockCommand(p *program) *cobra.Command {
	f := newKeyFlags(false)
	var ttl time.Duration
	f.DurationVar(&ttl, "ttl", 30*time.Second, "`TIME` lease: the lock expires this long after this machine fails")
	cmd := &cobra.Command{
		Use:   "lock KEY -- COMMAND [ARG...]",
		Short: "Run a command under a distributed lock",
		Long: `Acquire the lock KEY, waiting if it is held, and run COMMAND. The lock is renewed until COMMAND ends. If it is
lost, COMMAND gets SIGTERM, and is killed 5 seconds later. All other signals are passed on to COMMAND.

A paused holder can lose the lock without noticing. So DHT_LOCK_TOKEN has a fencing token, which increases with each
holder. Pass it to the protected resource, which must reject tokens lower than the highest it has seen.

The exit status is that of COMMAND, or
  1    the lock was lost
  4    others held the lock for the whole --timeout
  125  no node responded within --timeout`,
		Example: `dht lock nightly -- ./report.sh
dht lock nightly --timeout 1s -- ./report.sh   # on several machines: one runs it`,
		Args:                  operands(2, -1),
		DisableFlagsInUseLine: true, // they do not go behind COMMAND
	}
	addGroups(cmd, f.flagGroup, f.node.group(0))
	p.complete(cmd, &f.node)
	cmd.RunE = p.do(func(cmd *cobra.Command, args []string) error {
		key, err := f.key(args[0])
		switch {
		case err != nil:
			return err
		case cmd.ArgsLenAtDash() != 1:
			return fmt.Errorf("%w: put -- between KEY and COMMAND", errUsage)
		case ttl < time.Second:
			return fmt.Errorf("%w: --ttl %v: the minimum is 1s", errUsage, ttl)
		}
		patience := f.node.timeout
		if patience > 0 {
			f.node.timeout = 0 // there is none for COMMAND
		}
		return f.node.with(cmd.Context(), func(ctx context.Context, c *client.Client) error {
			queue := lockQueue{program: p, client: c, key: key}
			lock, err := queue.take(ctx, ttl, patience)
			if err != nil {
				return err
			}
			return p.runLocked(lock, args[1:])
		})
	})
	return cmd
}

// lockQueue waits for a lock, and finds out why there is none: others have it, or no node answers.
//
// Client.Lock does not tell the two apart, because its request waits at the node until the lock is free. So
// the queue reads the key, whose value says who has the lock.
type lockQueue struct {
	*program
	client *client.Client
	key    string
	held   bool // others have had the lock while this one waited
}

const (
	// lookPause is the time between two looks at the lock.
	lookPause = 5 * time.Second
	// lookTime is how long a node may take to say who has the lock.
	lookTime = 3 * time.Second
)

// take waits for the lock until waiting ends, or patience is over (0: never). The lock outlives waiting,
// which ends with the first signal: from then on signals are for COMMAND.
func (q *lockQueue) take(waiting context.Context, ttl, patience time.Duration) (*client.Lock, error) {
	ctx, cancel := context.WithCancel(context.WithoutCancel(waiting))
	stop := context.AfterFunc(waiting, cancel)
	defer stop()
	if patience > 0 {
		timer := time.AfterFunc(patience, cancel)
		defer timer.Stop()
	}
	looking, endLooking := context.WithCancel(ctx)
	var looks sync.WaitGroup
	looks.Go(func() { q.watch(looking) })
	lock, err := q.client.Lock(ctx, q.key, ttl)
	endLooking()
	looks.Wait()
	if err == nil || ctx.Err() == nil {
		return lock, err
	}
	if waiting.Err() != nil {
		fmt.Fprintf(q.stderr, "dht: interrupted. If this process acquired the lock %q just then, it expires after %v\n", q.key, ttl)
		return nil, exitStatus(q.statusOf(err))
	}
	if err := q.look(waiting); err != nil {
		fmt.Fprintf(&screen{to: q.stderr}, "dht: cannot read the lock %q: %s\n", q.key, describe(err, false))
		return nil, exitStatus(exitNotAsked)
	}
	if !q.held {
		fmt.Fprintf(q.stderr, "dht: no node granted the lock %q within %v, though it is free: try again\n", q.key, patience)
		return nil, exitStatus(exitNotAsked)
	}
	fmt.Fprintf(q.stderr, "dht: others held the lock %q for %v\n", q.key, patience)
	return nil, exitStatus(exitCondition)
}

// watch tells the user what the lock waits for, whenever that changes. A lock that comes within a second needs no
// word.
func (q *lockQueue) watch(ctx context.Context) {
	wasHeld, wasFault := false, false
	for wait := time.Second; ; wait = lookPause {
		select {
		case <-time.After(wait):
		case <-ctx.Done():
			return
		}
		err := q.look(ctx)
		if ctx.Err() != nil {
			return
		}
		isHeld, isFault := err == nil && q.held, err != nil
		if isFault && !wasFault {
			fmt.Fprintf(&screen{to: q.stderr}, "dht: cannot request the lock %q, retrying: %s\n", q.key, describe(err, false))
		}
		if isHeld && !wasHeld {
			q.sayOnTerminal("waiting for the lock %q: it is held", q.key)
		}
		wasHeld, wasFault = isHeld, isFault
	}
}

// look finds out whether others have the lock. An error means that no node has said it.
func (q *lockQueue) look(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, lookTime)
	defer cancel()
	value, err := q.client.Get(ctx, q.key)
	if err == nil {
		q.held = q.held || value.Found
	}
	return err
}

// runLocked runs a command until it ends or the lock is lost, and gives the lock back.
func (p *program) runLocked(lock *client.Lock, line []string) error {
	cmd := exec.CommandContext(lock.Context(), line[0], line[1:]...)
	cmd.Stdin, cmd.Stdout, cmd.Stderr = p.stdin, unfiltered(p.stdout), unfiltered(p.stderr)
	if terminal, ok := p.stdin.(*keyboard); ok {
		cmd.Stdin = terminal.Reader
	}
	cmd.Env = append(os.Environ(), fmt.Sprintf("DHT_LOCK_TOKEN=%d", lock.Token()))
	cmd.Cancel = func() error { return cmd.Process.Signal(syscall.SIGTERM) }
	cmd.WaitDelay = endTime

	err := runWithSignals(cmd)
	lost := errors.Is(context.Cause(lock.Context()), client.ErrLockLost)
	ctx, cancel := context.WithTimeout(context.Background(), unlockTime)
	defer cancel()
	unlocked := lock.Unlock(ctx)
	switch {
	case lost || errors.Is(unlocked, client.ErrCondition):
		return fmt.Errorf("%w: others may have held it before %s ended", client.ErrLockLost, line[0])
	case cmd.ProcessState == nil:
		fmt.Fprintln(p.stderr, "dht:", err)
		return exitStatus(exitNotStarted)
	case unlocked != nil:
		fmt.Fprintln(&screen{to: p.stderr}, "dht: cannot release the lock, so it is held until it expires:", unlocked)
	}
	status := cmd.ProcessState.ExitCode()
	if how, ok := cmd.ProcessState.Sys().(syscall.WaitStatus); ok && how.Signaled() {
		status = exitSignalled + int(how.Signal())
	}
	if status == exitOK {
		return nil
	}
	return exitStatus(status)
}

// runWithSignals runs a command and passes signals on to it. Ctrl-C and Ctrl-\ are not passed on: a terminal
// sends them to the command, too, and many commands take a second one for impatience.
func runWithSignals(cmd *exec.Cmd) error {
	fromTerminal := []os.Signal{syscall.SIGINT, syscall.SIGQUIT}
	signals, ended := make(chan os.Signal, 8), make(chan struct{})
	signal.Notify(signals, append(fromTerminal, syscall.SIGTERM, syscall.SIGHUP, syscall.SIGUSR1, syscall.SIGUSR2)...)
	defer signal.Stop(signals)
	tty, err := os.Open("/dev/tty")
	hasTerminal := err == nil
	if hasTerminal {
		tty.Close()
	}
	if err := cmd.Start(); err != nil {
		return err
	}
	defer close(ended)
	go func() {
		for {
			select {
			case s := <-signals:
				if !hasTerminal || !slices.Contains(fromTerminal, s) {
					_ = cmd.Process.Signal(s) // it may have ended
				}
			case <-ended:
				return
			}
		}
	}()
	return cmd.Wait()
}
