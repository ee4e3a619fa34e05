package cluster

import (
	"cmp"
	"context"
	"fmt"
	"net/http"
	"strconv"
	"strings"
	"text/tabwriter"

	"github.com/spf13/cobra"

	"pipelinedht/cmd/dht/cli"
	"pipelinedht/cmd/internal/english"
	"pipelinedht/httpapi/client"
	"pipelinedht/partition"
	"pipelinedht/partition/admin"
)

const configHelp = `Show the cluster's settings, or change one while the cluster runs. A change requires the membership permission.

  replicas       number of replicas of each partition, 1 to 7. Replicas are added or deleted in the background, and
                 dht status shows the progress. An increase fails if the nodes lack the space.
  missing        HTTP status for a missing key: 200 (with an empty body) or 404
  replace-after  how long a node may be down before its data is re-replicated. A change also applies to nodes that are
                 already down. Raise it for maintenance. Set it to "unset" to use the nodes' --replace-after again.

The cluster's name and the number of partitions are fixed at bootstrap. You need not restart the nodes after a change, or
update their --replicas and --missing flags: any value that the cluster has had before is accepted.`

func Config(p *cli.Program) *cobra.Command {
	flags := cli.NewFlagGroup("Flags")
	outFormat := flags.OutputFlag()
	asJSON := flags.Bool("json", false, "same as -o json")
	confirm := p.NewConfirmation(flags, "do not ask before replicas are deleted")
	var node cli.Remote

	cmd := &cobra.Command{
		Use:   "config [SETTING] [VALUE]",
		Short: "Show or change the cluster's settings",
		Long:  configHelp,
		Example: `dht config
dht config replicas 5
dht config missing 404
dht config replace-after 2h`,
		Args:              configOperands,
		ValidArgsFunction: completeSetting,
	}
	cli.AddFlagGroups(cmd, flags, node.Flags(cli.DefaultTimeout))

	cmd.RunE = p.RunE(func(cmd *cobra.Command, args []string) error {
		change, err := parseSetting(args)
		if err != nil {
			return fmt.Errorf("%w: %w", cli.ErrUsage, err)
		}

		var s *client.Settings
		read := func(ctx context.Context, c *client.Client) (err error) {
			s, err = c.Settings(ctx)
			return err
		}
		write := func(ctx context.Context, c *client.Client) (err error) {
			s, err = c.Configure(ctx, change)
			return err
		}

		// Connect separately, so that the time at the prompt does not count towards --timeout.
		if change.Replicas != 0 && confirm.WouldAsk() {
			if err := p.Connect(cmd, &node, cli.ClusterScope, read); err != nil {
				return err
			}
			if err := confirmReplicas(confirm, s.Replicas, change.Replicas); err != nil {
				return err
			}
		}

		request := read
		if len(args) == 2 {
			request = write
		}
		err = p.Connect(cmd, &node, cli.ClusterScope, request)
		switch {
		case err != nil:
			return err
		case *asJSON || *outFormat == cli.OutputJSON:
			return p.PrintJSON(s)
		}
		return printSettings(p, s, args)
	})
	return cmd
}

// confirmReplicas asks before the number of replicas is lowered.
func confirmReplicas(confirm *cli.Confirmation, from, to int) error {
	if to >= from {
		return nil
	}
	return confirm.Ask(fewerReplicasQuestion(from, to))
}

func fewerReplicasQuestion(from, to int) string {
	fewestCopies := (to + 1) / 2 // a partition accepts writes while half of its replicas are in sync
	return fmt.Sprintf("Going from %d to %d replicas deletes the extra replicas. After that, losing %s can lose data.\nDelete them?",
		from, to, english.Count(fewestCopies, "node", "nodes"))
}

// configOperands checks the number of operands, with a hint for the "config set" and "config get" of other programs.
func configOperands(cmd *cobra.Command, args []string) error {
	if len(args) > 1 && (args[0] == "set" || args[0] == "get") {
		if _, err := parseSetting(args[1:]); err != nil {
			return err
		}
		return fmt.Errorf("omit the word %q: dht config %s", args[0], strings.Join(args[1:min(len(args), 3)], " "))
	}
	return cli.Operands(0, 2)(cmd, args)
}

// parseSetting validates the operands of dht config, and returns the requested change, if any.
func parseSetting(args []string) (change client.SettingsChange, err error) {
	if len(args) == 0 {
		return change, nil
	}

	name := args[0]
	switch _, known := settingValues(new(client.Settings))[name]; {
	case !known:
		return change, fmt.Errorf("no setting is called %q: give replicas, missing, replace-after, partitions or cluster", cli.Truncate(name))
	case len(args) == 1:
		return change, nil
	}

	value, _ := strconv.Atoi(args[1]) // 0 on an error, which is out of range too
	switch name {
	case "replicas":
		if value < 1 || value > partition.MaxReplicas {
			return change, fmt.Errorf("replicas %q: give 1 to %d", cli.Truncate(args[1]), partition.MaxReplicas)
		}
		return client.SettingsChange{Replicas: value}, nil
	case "missing":
		if value != http.StatusOK && value != http.StatusNotFound {
			return change, fmt.Errorf("missing %q: give 200 or 404", cli.Truncate(args[1]))
		}
		return client.SettingsChange{Missing: value}, nil
	case "replace-after":
		change.ReplaceAfter, err = admin.ParseReplaceAfter(args[1])
		if err != nil {
			return change, fmt.Errorf("replace-after %q: %w", cli.Truncate(args[1]), err)
		}
		return change, nil
	}
	return change, fmt.Errorf("%s is fixed at bootstrap: to change it, stop the clients, back the cluster up, and restore into a new one", name)
}

func settingValues(s *client.Settings) map[string]any {
	return map[string]any{
		"cluster": s.Cluster, "partitions": s.Partitions, "replicas": s.Replicas, "missing": s.Missing,
		"replace-after": cmp.Or(s.ReplaceAfter, admin.Unset),
	}
}

// printSettings prints all settings (no operands), one setting (one operand) or the result of a change (two).
func printSettings(p *cli.Program, s *client.Settings, args []string) (err error) {
	switch len(args) {
	case 0:
		table := tabwriter.NewWriter(p.Stdout, 0, 0, 2, ' ', 0)
		fmt.Fprintf(table, "cluster\t%s\npartitions\t%d\nreplicas\t%d\nmissing\t%d\n",
			cmp.Or(s.Cluster, "-"), s.Partitions, s.Replicas, s.Missing)
		if s.ReplaceAfter != "" {
			fmt.Fprintf(table, "replace-after\t%s\n", s.ReplaceAfter)
		}
		err = table.Flush()
	case 1:
		_, err = fmt.Fprintln(p.Stdout, settingValues(s)[args[0]])
	default:
		text := fmt.Sprintf("%s is %v\n", args[0], settingValues(s)[args[0]])
		for _, note := range s.Notes {
			text += note + "\n"
		}
		_, err = fmt.Fprint(p.Stdout, text)
	}
	return err
}

func completeSetting(_ *cobra.Command, args []string, _ string) (words []string, _ cobra.ShellCompDirective) {
	switch {
	case len(args) == 0:
		words = []string{"replicas", "missing", "replace-after", "partitions", "cluster"}
	case len(args) == 1 && args[0] == "missing":
		words = []string{"200", "404"}
	case len(args) == 1 && args[0] == "replace-after":
		words = []string{admin.Unset}
	case len(args) == 1 && args[0] == "replicas":
		for n := 1; n <= partition.MaxReplicas; n++ {
			words = append(words, strconv.Itoa(n))
		}
	}
	return words, cobra.ShellCompDirectiveNoFileComp
}
