//go:build unix

package serve

import (
	"context"
	"os"
	"os/signal"
	"syscall"
	"time"

	"pipelinedht/cmd/dht/cli"
	"pipelinedht/cmd/dht/term"
)

// shutdownContext installs a node's signal handling, and returns a context that is cancelled to shut it down.
//
//	SIGTERM, SIGINT              graceful shutdown. A second SIGTERM is ignored, since timeout(1) and others send
//	                             two. A second SIGINT, after ForceExitDelay, exits at once.
//	SIGHUP                       graceful shutdown if the terminal was closed. Ignored without a terminal:
//	                             there it means "reopen your log files", and a node has none.
//	SIGPIPE, SIGTTOU             ignored, so that a write cannot kill or suspend the node.
//	SIGQUIT                      Go prints all goroutines and raises SIGABRT, as in a crash.
//	SIGTSTP, SIGCONT             the process is suspended and resumed. Its partitions fail over meanwhile.
//	all others                   Go ignores them, including SIGXFSZ.
//
// SIGINT and SIGHUP stay ignored if the node was started so, as under nohup.
func shutdownContext(ctx context.Context) context.Context {
	signal.Ignore(syscall.SIGPIPE, syscall.SIGTTOU)
	if !term.HasControllingTerminal() {
		signal.Ignore(syscall.SIGHUP)
	}
	signals := make(chan os.Signal, 1)
	signal.Notify(signals, cli.WithoutIgnored(syscall.SIGTERM, syscall.SIGINT, syscall.SIGHUP)...)

	ctx, cancel := context.WithCancel(ctx)
	go func() {
		<-signals
		cancel()

		start := time.Now()
		for s := range signals {
			if s == syscall.SIGINT && time.Since(start) > cli.ForceExitDelay {
				os.Exit(cli.ExitError)
			}
		}
	}()
	return ctx
}
