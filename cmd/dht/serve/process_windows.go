package serve

import (
	"context"

	"pipelinedht/cmd/dht/cli"
)

// shutdownContext returns a context that is cancelled by Ctrl-C, or when the console is closed.
func shutdownContext(ctx context.Context) context.Context {
	ctx, _ = cli.Interruptible(ctx) // the handler stays until the process exits
	return ctx
}

// disableCoreDumps does nothing: Windows has no limit on core files.
func disableCoreDumps(*cli.Program) {}
