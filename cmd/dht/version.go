package main

import (
	"fmt"
	"runtime"

	"github.com/spf13/cobra"

	"pipelinedht/cmd/internal/build"
)

func versionCommand(p *program) *cobra.Command {
	return &cobra.Command{
		Use:   "version",
		Short: "Print the version of this program",
		Args:  operands(0, 0),
		RunE: p.runE(func(*cobra.Command, []string) error {
			_, err := fmt.Fprintln(p.stdout, "dht", version())
			return err
		}),
	}
}

// version returns the release, commit and platform of this binary.
func version() string {
	b := build.Current()
	return fmt.Sprintf("%s (commit %s, %s, %s/%s)", b.Version, b.Commit, runtime.Version(), runtime.GOOS, runtime.GOARCH)
}
