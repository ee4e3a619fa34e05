package main

import (
	"context"
	"errors"
	"fmt"
	"runtime"
	"runtime/debug"
	"time"

	"github.com/spf13/cobra"

	"pipelinedht/cmd/internal/node"
)

func serveCommand(p *program) *cobra.Command {
	f := new(serveFlags)
	cmd := &cobra.Command{
		Use:   "serve",
		Short: "Run a node",
		Long:  `Run a node until SIGTERM or Ctrl-C. Each flag can also be set in the environment: --data-dir as DHT_DATA_DIR.`,
		Example: `dht serve --data-dir data
dht serve --name peer2 --port 9877 --data-dir data2 --join localhost:9876`,
		Args: operands(0, 0),
	}
	addFlagGroups(cmd, f.groups()...)
	cmd.RunE = p.runE(func(cmd *cobra.Command, _ []string) error {
		p.output = newAsyncOutput()
		p.stdout, p.stderr = asyncWriter{p.output, p.stdout}, asyncWriter{p.output, p.stderr}
		cfg, err := f.config(p.stderr)
		if err != nil {
			return err
		}
		p.warnEmptyAuthVariables(cfg)
		warnUTF16Secret(cfg)
		if cfg.CacheSize > 0 && cfg.DataDir == "" {
			cfg.Logger.Warn("--cache-size has no effect without --data-dir: a node in memory has no block cache")
			cfg.CacheSize = 0
		}
		return p.serve(shutdownContext(cmd.Context()), cfg, f.shutdownTimeout)
	})
	return cmd
}

// GC tuning. Go's default, GOGC=100, lets the heap double between collections. A node's heap is mostly long-lived
// caches and indexes that are cheap to scan, so a lower gcPercent saves much memory for little CPU.
//
// A node with little data would then collect constantly, so a ballast inflates the heap. It is never touched, and
// so takes no physical memory.
const (
	gcPercent    = 40
	ballastBytes = 32 << 20
)

// serve runs a node until ctx is done or the node fails.
func (p *program) serve(ctx context.Context, cfg node.Config, shutdownTimeout time.Duration) error {
	p.disableCoreDumps()
	defer runtime.KeepAlive(make([]byte, ballastBytes))
	if _, isSet := p.lookupEnv("GOGC"); !isSet {
		debug.SetGCPercent(gcPercent)
	}
	n, err := node.Open(ctx, cfg)
	if err != nil {
		return err
	}
	where := "in memory: all data is lost when it stops (--data-dir keeps it)"
	if cfg.DataDir != "" {
		where = "data in " + cfg.DataDir
	}
	scheme := "http"
	if cfg.TLSCert != "" {
		scheme = "https"
	}
	fmt.Fprintf(p.stdout, "dht: %s serves %s://%s, %s\n", n.Name(), scheme, n.Address(), where)
	service := p.systemdService()
	go service.notifyReady(ctx, n.Ready)
	return waitAndClose(ctx, n, shutdownTimeout, func() {
		fmt.Fprintf(p.stdout, "dht: %s stops\n", n.Name())
		service.notifyStopping(shutdownTimeout)
	})
}

// failedCloseTimeout bounds the close of a failed node. Its peers take its open connections as a sign of life, so
// the process must exit soon.
const failedCloseTimeout = 3 * time.Second

// runningNode is what waitAndClose needs of a node.Node.
type runningNode interface {
	Done() <-chan struct{}
	Wait() error
	Close(ctx context.Context) error
}

// waitAndClose waits until ctx is done or the node fails, and then closes the node. In the first case it calls
// stopping before. It returns when the node is closed, or failedCloseTimeout after a failure, with the cause of
// the failure.
func waitAndClose(ctx context.Context, n runningNode, shutdownTimeout time.Duration, stopping func()) error {
	select {
	case <-ctx.Done():
		stopping()
	case <-n.Done():
		shutdownTimeout = min(shutdownTimeout, failedCloseTimeout)
	}
	closeCtx, cancel := context.WithTimeout(context.Background(), shutdownTimeout)
	defer cancel()
	closed := make(chan error, 1)
	go func() { closed <- n.Close(closeCtx) }()
	select {
	case err := <-closed:
		return errors.Join(err, n.Wait())
	case <-n.Done():
	}
	// A failed node may hang in a system call on a stuck disk. Do not wait for that.
	select {
	case err := <-closed:
		return errors.Join(err, n.Wait())
	case <-time.After(failedCloseTimeout):
		return n.Wait()
	}
}
