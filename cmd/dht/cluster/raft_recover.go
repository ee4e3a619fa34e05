package cluster

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"log/slog"
	"strings"

	"github.com/spf13/cobra"

	"pipelinedht/cmd/dht/cli"
	"pipelinedht/cmd/internal/english"
	"pipelinedht/cmd/internal/status"
	"pipelinedht/httpapi/client"
	"pipelinedht/partition"
)

// DirectoryRecoverer implements dht raft recover --data-dir, and returns the number of partitions kept. It is injected
// so that this package does not import the node.
type DirectoryRecoverer func(dir string, log *slog.Logger) (kept int, err error)

// Raft returns the constructor of dht raft.
func Raft(recoverDirectory DirectoryRecoverer) cli.Constructor {
	return func(p *cli.Program) *cobra.Command {
		cmd := &cobra.Command{
			Use:                   "raft COMMAND",
			Short:                 "Recover a cluster from quorum loss",
			DisableFlagsInUseLine: true,
			FParseErrWhitelist:    cobra.FParseErrWhitelist{UnknownFlags: true}, // report a mistyped subcommand, not its flags
			RunE: func(cmd *cobra.Command, args []string) error {
				if len(args) > 0 {
					return cli.UnknownCommand(cmd, args[0])
				}
				return cmd.Help()
			},
		}
		cmd.AddCommand(recoverCommand(p, recoverDirectory))
		return cmd
	}
}

const recoverHelp = `Use this if a cluster has lost its Raft quorum for good. Each surviving node then bootstraps a cluster of
its own, with all its complete replicas. Those that were out of sync may be old.

  1. Stop the clients. Each survivor will be ready with only its own part of the keys.
  2. Run dht raft recover --addr HOST:PORT for each survivor. It shows what it would keep, and asks for
     confirmation, unless you give --yes.
  3. Make all of them join one of them with dht join, before you start the clients. That merges their data.
     If two nodes have the same key, the last write wins.

This is lost:
  - keys of partitions of which no recovered node had a complete replica
  - writes that only lost nodes had, and writes with an unknown outcome
  - deletes that a recovered replica has missed: these keys come back, also if another node has the delete
  - parts of transactions that were under way: the node's log names each key whose write it gives up

The more up-to-date node has the higher Raft term, or the same term and the higher index. If a node
of the old cluster comes back later, it serves nothing, and says that the cluster was recovered. Recover it in
the same way, and make it join. Do not start a majority of the old voters together: they can revive the old cluster.

If a node does not start because its Raft directory is damaged, and no other node has its data: move that directory
away, run dht raft recover --data-dir DIR as the node's user, and start the node.`

func recoverCommand(p *cli.Program, recoverDirectory DirectoryRecoverer) *cobra.Command {
	var r cli.Remote
	var dir string
	cmd := &cobra.Command{
		Use:   "recover",
		Short: "Recover a surviving node's data after quorum loss",
		Long:  recoverHelp,
		Args:  cli.Operands(0, 0),
	}

	flags := cli.NewFlagGroup("Flags")
	confirm := p.NewConfirmation(flags, "do not ask for confirmation")
	flags.StringVar(&dir, "data-dir", "", "recover the data in `DIR` of a node that cannot start")
	cli.AddFlagGroups(cmd, flags, r.Flags(cli.DefaultTimeout))

	cmd.RunE = p.RunE(func(cmd *cobra.Command, _ []string) error {
		if dir != "" {
			if err := confirm.Ask(fmt.Sprintf("Take the node in %s out of its cluster for good?", dir)); err != nil {
				return err
			}

			kept, err := recoverDirectory(dir, slog.New(slog.NewTextHandler(p.Stderr, nil)))
			if err == nil {
				_, err = fmt.Fprintf(p.Stdout, "done: the data of %s is kept, and may be old. Start the node: it runs standalone.\n",
					english.Count(kept, "partition", "partitions"))
			}
			return err
		}
		return recoverNode(cmd.Context(), p, &r, confirm)
	})
	return cmd
}

// recoverNode shows which data a node would keep and, after confirmation, turns the node into a standalone cluster.
func recoverNode(ctx context.Context, p *cli.Program, node *cli.Remote, confirm *cli.Confirmation) error {
	var plan []byte
	err := node.WithClient(ctx, func(ctx context.Context, c *client.Client) (err error) {
		plan, err = c.Recovery(ctx)
		return err
	})
	if err != nil {
		return err
	}

	var r status.Recovery
	if err := json.Unmarshal(plan, &r); err != nil {
		return fmt.Errorf("cannot parse the node's response: %w", err)
	}

	printRecovery(p.Stdout, &r)
	if err := confirm.RequireWord("Type the node's name to continue: ", r.Name); err != nil {
		return err
	}

	// Restart --timeout, because the user may have spent a long time at the prompt.
	err = node.WithClient(ctx, func(ctx context.Context, c *client.Client) error { return c.Recover(ctx) })
	if err != nil {
		return err
	}
	fmt.Fprintf(p.Stdout, "done: %s runs standalone. Recover the other survivors, and make them join it.\n", r.Name)
	return nil
}

func printRecovery(w io.Writer, r *status.Recovery) {
	var others []string
	for _, peer := range r.Peers {
		if peer.Name != r.Name {
			others = append(others, peer.Name)
		}
	}

	fmt.Fprintf(w, "%s of cluster %s, whose other members were %s\n", r.Name, r.Cluster, strings.Join(others, ", "))
	fmt.Fprintf(w, "last known: ring version %d, Raft term %d, index %d\n", r.Version, r.RaftTerm, r.RaftIndex)
	fmt.Fprintf(w, "kept: %d of %d partitions\n", r.Partitions-len(r.Missing), r.Partitions)

	if len(r.Stale) > 0 {
		fmt.Fprintf(w, "kept but out of sync, so values may be old and deleted keys may come back: %s: %s\n",
			english.Count(len(r.Stale), "partition", "partitions"), listPartitions(r.Stale))
	}
	if len(r.Missing) > 0 {
		fmt.Fprintf(w, "not kept, so they come from other nodes or are lost: %s: %s\n",
			english.Count(len(r.Missing), "partition", "partitions"), listPartitions(r.Missing))
	}
	if r.AbortedWrites > 0 {
		fmt.Fprintf(w, "given up, so transactions may be left half done: %s; the node's log will name the keys\n",
			english.Count(r.AbortedWrites, "write whose commit is unknown here", "writes whose commit is unknown here"))
	}

	fmt.Fprintf(w, "This node leaves the cluster %s for good. What may be lost: dht raft recover --help\n", r.Cluster)
}

// listPartitions lists the first few partitions. GET /dht/recover has all of them.
func listPartitions(ids []partition.ID) string {
	return english.List(ids, func(id partition.ID) string { return fmt.Sprint(id) })
}
