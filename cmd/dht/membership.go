package main

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/spf13/cobra"

	"pipelinedht/cmd/internal/english"
	"pipelinedht/cmd/internal/node"
	"pipelinedht/cmd/internal/shell"
	"pipelinedht/httpapi"
	"pipelinedht/httpapi/client"
	"pipelinedht/partition"
)

func joinCommand(p *program) *cobra.Command {
	flags := newGroup("Flags")
	as := flags.output()
	return p.ask(&cobra.Command{
		Use:   "join HOST:PORT...",
		Short: "Move a node into another cluster",
		Long: `Make the node at --addr join the cluster of the first peer that responds. The node leaves its current cluster, and
its keys are merged into the new one. The command returns when rebalancing is done.`,
		Example: `dht join --addr localhost:9877 localhost:9876`,
		Args:    operands(1, -1),
	}, 0, func(ctx context.Context, c *client.Client, peers []string) error {
		for i, entry := range peers {
			contact, err := joinContact(entry)
			if err != nil {
				return fmt.Errorf("%w: %w", errUsage, err)
			}
			peers[i] = cmp.Or(contact.Name, "peer") + ":" + contact.Address // the node asks for names itself
		}
		p.sayOnTerminal("waiting until rebalancing is done")
		report, err := c.Join(ctx, peers)
		switch {
		case err != nil:
			return err
		case *as == outputJSON:
			return p.printJSON(report)
		case report.AlreadyMember:
			fmt.Fprintln(p.stdout, "the node is a member of that cluster already")
		case report.Imported+report.Lost+report.Replaced == 0:
			fmt.Fprintln(p.stdout, "joined")
		default:
			fmt.Fprintf(p.stdout, "joined; keys imported: %d; not imported, as the cluster has a later write: %d; "+
				"older values of the cluster that were replaced: %d\n", report.Imported, report.Lost, report.Replaced)
		}
		if report.Waiting > 0 {
			fmt.Fprintf(p.stdout, "%d partitions are unavailable: all their in-sync replicas are down: "+
				"restart those nodes, or see dht forget --help\n", report.Waiting)
		}
		return nil
	}, flags)
}

func leaveCommand(p *program) *cobra.Command {
	flags := newGroup("Flags")
	alone := flags.Bool("alone", false, "keep using the node standalone: it becomes ready for clients")
	cancel := flags.Bool("cancel", false, "take back a leave that is under way")
	return p.ask(&cobra.Command{
		Use:   "leave [NAME]",
		Short: "Decommission a node: it hands off its data and leaves",
		Long: `Decommission the node called NAME, or the node at --addr. The command returns when the other nodes have all data.
If they lack the space for it, the leave is refused, and nothing moves. A leave goes on if you interrupt the
command. --cancel takes it back, until the node has handed off its last replica.

The node keeps the keys for which it was primary. It is not ready then, even after a restart, so load
balancers send it no clients. It can join a cluster again. To use it standalone instead, add --alone. You can also
do this later.`,
		Example: `dht leave peer3
dht leave --addr 10.0.0.3:9876
dht leave --cancel peer3`,
		Args: operands(0, 1),
	}, 0, func(ctx context.Context, c *client.Client, args []string) (err error) {
		if *cancel && *alone {
			return fmt.Errorf("%w: give --cancel or --alone, not both", errUsage)
		}
		if len(args) > 0 {
			if c, err = nodeCalled(ctx, c, args[0], *cancel); err != nil {
				return err
			}
		}
		if *cancel {
			return p.cancelLeave(ctx, c)
		}
		p.sayOnTerminal("waiting until the other nodes have all data")
		defer p.reportStalls(ctx, c)()
		if *alone {
			return c.StandAlone(ctx)
		}
		return c.Leave(ctx)
	}, flags)
}

// cancelLeave takes back the leave of the client's node.
func (p *program) cancelLeave(ctx context.Context, c *client.Client) error {
	if err := c.CancelLeave(ctx); err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, answerTimeout)
	defer cancel()
	name := "the node" // the cancel has worked, even if the next request fails
	if names, err := c.Peers(ctx); err == nil && len(names) > 0 {
		name = names[0]
	}
	_, err := fmt.Fprintf(p.stdout, "the leave is cancelled: %s stays, and its replicas move back in the background\n", name)
	return err
}

// stallPoll is how often dht leave asks the node whether its leave has stalled.
const stallPoll = time.Second

// reportStalls tells the user each time that the node's leave begins to wait for space, until stop is called.
func (p *program) reportStalls(ctx context.Context, c *client.Client) (stop func()) {
	ctx, cancel := context.WithCancel(ctx)
	var polling sync.WaitGroup
	polling.Go(func() {
		for wasStalled := false; ; {
			select {
			case <-time.After(stallPoll):
			case <-ctx.Done():
				return
			}
			notReady, ok := errors.AsType[*client.Error](c.Ready(ctx))
			if !ok || notReady.Status == 0 {
				continue
			}
			_, why, stalled := strings.Cut(strings.TrimSuffix(notReady.Detail, "; try again"), node.LeaveStalled)
			if stalled && !wasStalled {
				fmt.Fprintln(&screen{to: p.stderr}, "dht:", node.LeaveStalled+why)
			}
			wasStalled = stalled
		}
	})
	return func() {
		cancel()
		polling.Wait()
	}
}

// nodeCalled returns a client for another node of the cluster, by its name. cancel says that its leave is to be
// cancelled, so the errors give other advice.
func nodeCalled(ctx context.Context, c *client.Client, name string, cancel bool) (*client.Client, error) {
	ring, err := c.Ring(ctx)
	if err != nil {
		return nil, err
	}
	i := slices.IndexFunc(ring.Peers, func(p client.Peer) bool { return p.Name == name })
	command, remark := "dht leave", ""
	if cancel {
		command, remark = "dht leave --cancel", ". If it has left already, it is too late to cancel: dht join brings it back"
	}
	if i < 0 {
		return nil, fmt.Errorf("no node is called %q: dht peers lists their names%s", name, remark)
	}
	peer := &ring.Peers[i]
	other := c.At(peer.Address)
	switch {
	case peer.Away():
		return nil, fmt.Errorf("%s is down. Restart it, or remove it for good: dht forget %s", name, shell.Operand(name))
	case other == nil:
		return nil, fmt.Errorf("without TLS, others could read your token on the way to %s. If the network is safe: %s --addr %s",
			name, command, shell.Quote(peer.Address))
	}
	return other, nil
}

func forgetCommand(p *program) *cobra.Command {
	flags := newGroup("Flags")
	loseData := flags.Bool("lose-data", false, "give up the data that only this node has")
	as := flags.output()
	return p.ask(&cobra.Command{
		Use:   "forget NAME",
		Short: "Remove a dead node for good",
		Long: `Remove the node called NAME from the cluster of the node at --addr. Its process must have ended for good. To
remove a running node, use dht leave. NAME may also be the id that dht status -o json shows. If the other nodes
lack the space for its replicas, it is still removed, and the repair waits for room.

If the node has the only in-sync replica of some partitions, it is not removed. Restart it. If you cannot, add
--lose-data. Each of these partitions then continues from its newest older replica, without the writes since. If
that replica's node is down, the partition waits until you start or forget it. A partition without another
replica starts empty. First make sure that the node is not still running behind a network partition. Its clients
would read stale data there.`,
		Example: `dht forget peer3`,
		Args:    operands(1, 1),
	}, answerTimeout, func(ctx context.Context, c *client.Client, args []string) error {
		if err := httpapi.CheckName(args[0]); err != nil {
			return fmt.Errorf("%w: %w", errUsage, err)
		}
		report, err := c.Forget(ctx, args[0], *loseData)
		if err != nil {
			return err
		}
		state := " is removed as soon as its partitions are re-replicated"
		if report.Gone {
			state = " is removed"
		}
		if report.Lost > 0 {
			state += fmt.Sprintf(". %s empty, because no other node had keys there: any that only %s had are lost",
				english.Count(report.Lost, "partition restarts", "partitions restart"), args[0])
		}
		if report.RolledBack > 0 {
			state += fmt.Sprintf(". %s from an older replica, and may lack the latest writes",
				english.Count(report.RolledBack, "partition continues", "partitions continue"))
		}
		if report.Shortfall > 0 {
			state += fmt.Sprintf(". The other nodes lack about %s for its replicas, so their repair waits: add a node, or free space",
				shortSize(uint64(report.Shortfall)))
		}
		return p.print(*as, report, "%s\n", args[0]+state)
	}, flags)
}

func peersCommand(p *program) *cobra.Command {
	flags := newGroup("Flags")
	as := flags.output()
	return p.ask(&cobra.Command{
		Use:   "peers",
		Short: "List the cluster's nodes, starting with the one at --addr",
		Args:  operands(0, 0),
	}, answerTimeout, func(ctx context.Context, c *client.Client, _ []string) error {
		names, err := c.Peers(ctx)
		if err != nil {
			return err
		}
		return p.print(*as, names, "%s\n", strings.Join(names, "\n"))
	}, flags)
}

func readyCommand(p *program) *cobra.Command {
	flags := newGroup("Flags")
	wait := flags.Bool("wait", false, "wait until the node is ready, for up to --timeout")
	return p.ask(&cobra.Command{
		Use:   "ready",
		Short: "Check whether a node is ready for clients, or wait for it",
		Long: `Check whether the node at --addr is ready for clients. In a rolling restart, wait for this
before you restart the next node.`,
		Example: `dht ready --wait --timeout 10m --addr 10.0.0.1:9876`,
		Args:    operands(0, 0),
	}, answerTimeout, func(ctx context.Context, c *client.Client, _ []string) error {
		err := c.Ready(ctx)
		if *wait && err != nil {
			p.sayOnTerminal("waiting until the node is ready")
		}
		for *wait && err != nil && ctx.Err() == nil {
			select {
			case <-time.After(200 * time.Millisecond):
			case <-ctx.Done():
				return err
			}
			if again := c.Ready(ctx); again == nil || ctx.Err() == nil {
				err = again
			}
		}
		return err
	}, flags)
}

func raftCommand(p *program) *cobra.Command {
	cmd := &cobra.Command{
		Use:                   "raft COMMAND",
		Short:                 "Recover a cluster from quorum loss",
		DisableFlagsInUseLine: true,
		FParseErrWhitelist:    cobra.FParseErrWhitelist{UnknownFlags: true}, // they are for the command that was mistyped
		RunE: func(cmd *cobra.Command, args []string) error {
			if len(args) > 0 {
				return unknownCommand(cmd, args[0])
			}
			return cmd.Help()
		},
	}
	cmd.AddCommand(recoverCommand(p))
	return cmd
}

const recoverHelp = `Use this if a cluster has lost its Raft quorum for good. Each surviving node then bootstraps a cluster of
its own, with all its complete replicas. Those that were out of sync may be old.

  1. Run dht raft recover --addr HOST:PORT for each survivor. It shows what it would keep, and asks for
     confirmation, unless you give --yes.
  2. Make all of them join one of them with dht join, before clients write again. That merges their data.
     If two nodes have the same key, the last write wins.

This is lost:
  - keys of partitions of which no recovered node had a complete replica
  - writes that only lost nodes had, and writes with an unknown outcome
  - deletes that a recovered replica has missed: these keys come back, also if another node has the delete

The more up-to-date node has the higher Raft term, or the same term and the higher index. If a node
of the old cluster comes back later, it serves nothing, and says that the cluster was recovered. Recover it in
the same way, and make it join.

If a node does not start because its Raft directory is damaged, and no other node has its data: move that directory
away, run dht raft recover --data-dir DIR as the node's user, and start the node.`

func recoverCommand(p *program) *cobra.Command {
	var r remote
	var yes bool
	var dir string
	cmd := &cobra.Command{
		Use:   "recover",
		Short: "Recover a surviving node's data after quorum loss",
		Long:  recoverHelp,
		Args:  operands(0, 0),
	}
	flags := newGroup("Flags")
	flags.BoolVar(&yes, "yes", false, "do not ask for confirmation")
	flags.StringVar(&dir, "data-dir", "", "recover the data in `DIR` of a node that cannot start")
	addGroups(cmd, flags, r.group(answerTimeout))
	cmd.RunE = p.do(func(cmd *cobra.Command, _ []string) error {
		if dir != "" {
			kept, err := node.RecoverDirectory(dir, slog.New(slog.NewTextHandler(p.stderr, nil)))
			if err == nil {
				_, err = fmt.Fprintf(p.stdout, "done: the data of %s is kept, and may be old. Start the node: it runs standalone.\n",
					english.Count(kept, "partition", "partitions"))
			}
			return err
		}
		return r.with(cmd.Context(), func(ctx context.Context, c *client.Client) error { return p.recover(ctx, c, yes) })
	})
	return cmd
}

// recover makes a node stand alone, after it has said what it would keep.
func (p *program) recover(ctx context.Context, c *client.Client, yes bool) error {
	plan, err := c.Recovery(ctx)
	if err != nil {
		return err
	}
	var r node.Recovery
	if err := json.Unmarshal(plan, &r); err != nil {
		return fmt.Errorf("cannot parse the node's response: %w", err)
	}
	printRecovery(p.stdout, &r)
	if !yes {
		if err := p.confirm("Type the node's name to continue: ", r.Name); err != nil {
			return err
		}
	}
	if err := c.Recover(ctx); err != nil {
		return err
	}
	fmt.Fprintf(p.stdout, "done: %s runs standalone. Recover the other survivors, and make them join it.\n", r.Name)
	return nil
}

func printRecovery(w io.Writer, r *node.Recovery) {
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
			english.Count(len(r.Stale), "partition", "partitions"), firstPartitions(r.Stale))
	}
	if len(r.Missing) > 0 {
		fmt.Fprintf(w, "not kept, so they come from other nodes or are lost: %d partitions: %s\n",
			len(r.Missing), firstPartitions(r.Missing))
	}
	fmt.Fprintf(w, "This node leaves the cluster %s for good. What may be lost: dht raft recover --help\n", r.Cluster)
}

// firstPartitions lists the first few of many partitions. GET /dht/recover has all of them.
func firstPartitions(ids []partition.ID) string {
	const shown = 8
	list := strings.Trim(fmt.Sprint(ids[:min(len(ids), shown)]), "[]")
	if len(ids) > shown {
		list += " ..."
	}
	return list
}
