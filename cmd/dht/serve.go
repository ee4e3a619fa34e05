//go:build unix

package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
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
	p.runWithLog(cmd, func(log io.Writer) error {
		cfg, err := f.config(log)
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
	cfg.OwnsProcess = true
	n, err := node.Open(ctx, cfg)
	if err != nil {
		return markUsageError(err)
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
	return node.WaitAndClose(ctx, n, shutdownTimeout, func() {
		fmt.Fprintf(p.stdout, "dht: %s stops\n", n.Name())
		service.notifyStopping(shutdownTimeout)
	})
}

// markUsageError gives exitUsage to those errors of a node that only other settings can mend, so that a supervisor
// does not restart it.
func markUsageError(err error) error {
	if errors.Is(err, node.ErrConfig) || errors.Is(err, node.ErrOtherName) || errors.Is(err, node.ErrOtherSettings) {
		return fmt.Errorf("%w: %w", errUsage, err)
	}
	return err
}

// recoverDirectory is dht raft recover --data-dir. It returns how many partitions were kept.
func recoverDirectory(dir string, log *slog.Logger) (int, error) {
	kept, err := node.RecoverDirectory(dir, log)
	return kept, markUsageError(err)
}
