//go:build !unix

package serve

import (
	"errors"
	"log/slog"

	"github.com/spf13/cobra"

	"pipelinedht/cmd/dht/cli"
)

var errNeedsUnix = errors.New("a node needs Unix, such as Linux or macOS. On Windows, run it in WSL or in a container: " +
	"the other commands work here, with --addr HOST:PORT")

// Command builds a dht serve that only explains that nodes need Unix. It accepts any flags, so that the user sees this
// explanation instead of a flag error.
func Command(p *cli.Program) *cobra.Command {
	return &cobra.Command{
		Use:                "serve",
		Short:              "Run a node (needs Unix)",
		DisableFlagParsing: true,
		RunE:               p.RunE(func(*cobra.Command, []string) error { return errNeedsUnix }),
	}
}

// RecoverDirectory fails, because only a node can read a data directory.
func RecoverDirectory(string, *slog.Logger) (int, error) { return 0, errNeedsUnix }
