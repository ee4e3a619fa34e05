package tools

import (
	"fmt"

	"github.com/spf13/cobra"

	"pipelinedht/cmd/dht/cli"
)

func Version(p *cli.Program) *cobra.Command {
	return &cobra.Command{
		Use:   "version",
		Short: "Print the version of this program",
		Args:  cli.Operands(0, 0),
		RunE: p.RunE(func(*cobra.Command, []string) error {
			_, err := fmt.Fprintln(p.Stdout, "dht", cli.Version())
			return err
		}),
	}
}
