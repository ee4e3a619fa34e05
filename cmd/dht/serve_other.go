//go:build !unix

package main

import (
	"errors"
	"log/slog"

	"github.com/spf13/cobra"
)

var errNeedsUnix = errors.New("a node needs Unix, such as Linux or macOS. On Windows, run it in WSL or in a container: " +
	"the other commands work here, with --addr HOST:PORT")

// serveCommand stands in for dht serve, and accepts any flags, so that a command line from the manual gets the reason.
func serveCommand(p *program) *cobra.Command {
	return &cobra.Command{
		Use:                "serve",
		Short:              "Run a node (needs Unix)",
		DisableFlagParsing: true,
		RunE: func(*cobra.Command, []string) error {
			p.parsed = true
			return errNeedsUnix
		},
	}
}

func recoverDirectory(string, *slog.Logger) (int, error) { return 0, errNeedsUnix }
