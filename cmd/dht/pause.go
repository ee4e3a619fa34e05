package main

import (
	"fmt"
	"time"

	"github.com/spf13/cobra"
)

// pauseCommand stands in for sleep(1), which the container image lacks. deploy/kubernetes.yaml uses it to delay
// the stop of a container, which Kubernetes cannot do by itself before version 1.30.
func pauseCommand(p *program) *cobra.Command {
	return &cobra.Command{
		Use:    "pause TIME",
		Short:  "Sleep for a duration, such as 5s",
		Args:   operands(1, 1),
		Hidden: true,
		RunE: p.runE(func(cmd *cobra.Command, args []string) error {
			d, err := time.ParseDuration(args[0])
			if err != nil {
				return fmt.Errorf("%w: %q: give a duration, such as 5s", errUsage, args[0])
			}
			ctx, stop := interruptible(cmd.Context())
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
