package main

import (
	"fmt"
	"time"

	"github.com/spf13/cobra"
)

// pauseCommand does the same as sleep(1), because the container image has no other program than dht.
// deploy/kubernetes.yaml uses it. Before version 1.30 Kubernetes itself cannot wait before it stops a
// container.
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
