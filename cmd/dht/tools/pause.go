package tools

import (
	"fmt"
	"time"

	"github.com/spf13/cobra"

	"pipelinedht/cmd/dht/cli"
)

// Pause stands in for sleep(1), which the container image lacks. deploy/kubernetes.yaml uses it to delay
// the stop of a container, which Kubernetes cannot do by itself before version 1.30.
func Pause(p *cli.Program) *cobra.Command {
	return &cobra.Command{
		Use:    "pause TIME",
		Short:  "Sleep for a duration, such as 5s",
		Args:   cli.Operands(1, 1),
		Hidden: true,
		RunE: p.RunE(func(cmd *cobra.Command, args []string) error {
			d, err := time.ParseDuration(args[0])
			if err != nil {
				return fmt.Errorf("%w: %q: give a duration, such as 5s", cli.ErrUsage, args[0])
			}

			ctx, stop := cli.Interruptible(cmd.Context())
			defer stop()
			select {
			case <-time.After(d):
				return nil
			case <-ctx.Done():
				return ctx.Err()
			}
		}),
	}
}
