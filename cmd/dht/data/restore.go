package data

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"iter"
	"net/http"
	"net/url"
	"os"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"pipelinedht/cmd/dht/cli"
	"pipelinedht/cmd/internal/english"
	"pipelinedht/httpapi/client"
	"pipelinedht/httpapi/record"
)

// restore is a run of dht restore.
type restore struct {
	*cli.Program
	node    cli.Remote
	options client.Restoring
	check   bool
	format  *cli.OutputFormat
	confirm *cli.Confirmation

	count     *cli.KeyCounter
	unchanged int // keys that already equal the backup; only a dry run finds them
	newer     int // keys written after the backup
}

// Restore builds dht restore.
func Restore(p *cli.Program) *cobra.Command {
	r := restore{Program: p, options: client.Restoring{Parallel: true}}
	var encoded cli.EncodedFlag
	f := cli.NewFlagGroup("Flags")
	prefix := f.PrefixFlag("restore only the keys that start with `PREFIX`")
	encoded.AddTo(f, "PREFIX")
	f.BoolVar(&r.options.Overwrite, "overwrite", false, "also replace values that are newer than the backup")
	f.BoolVar(&r.options.DryRun, "dry-run", false, "only report what would be written")
	f.BoolVar(&r.check, "check", false, "only verify and describe FILE; this needs no node")
	r.format = f.OutputFlag()
	r.confirm = p.NewConfirmation(f, "with --overwrite: do not ask")
	cmd := &cobra.Command{
		Use:   "restore FILE",
		Short: "Restore a backup into the cluster",
		Long: `Write the keys of a backup into the cluster. If FILE is '-', the backup comes from standard input. Clients can
keep working meanwhile.

A key that was changed after the backup keeps its new value, unless you give --overwrite. A key that was deleted
after the backup comes back. Keys that are not in the backup stay. If FILE is damaged, nothing is written.`,
		Example: `dht restore today.dht --dry-run
dht restore today.dht --prefix users/`,
		Args: cli.Operands(1, 1),
	}
	cli.AddFlagGroups(cmd, f, r.node.Flags(0))
	p.RegisterCompletion(cmd, &r.node)
	for _, other := range []string{"prefix", "overwrite", "dry-run"} {
		cmd.MarkFlagsMutuallyExclusive("check", other)
	}
	cmd.RunE = p.RunE(func(cmd *cobra.Command, args []string) (err error) {
		if r.options.Prefix, err = prefix.Decode(nil, encoded); err != nil {
			return err
		}
		return r.run(cmd, args[0])
	})
	return cmd
}

func (r *restore) run(cmd *cobra.Command, name string) error {
	file, err := r.openSpooled(name)
	if err != nil {
		return err
	}
	defer file.close()
	b, err := r.verify(file)
	if file.spoolErr != nil {
		return fmt.Errorf("cannot keep the backup while it is checked: %w; set TMPDIR to a directory with more space", file.spoolErr)
	}
	if err != nil {
		return fmt.Errorf("%s: %w; nothing was written", name, err)
	}
	if b.Left {
		r.Warnf("warning: this backup is of a node that had left its cluster, so it has only the keys that this node kept")
	}
	if r.check {
		return r.printSummary(b)
	}
	if !strings.HasPrefix(r.options.Prefix, b.Prefix) && !strings.HasPrefix(b.Prefix, r.options.Prefix) {
		return fmt.Errorf("%s has only the keys%s, and so none%s; nothing was written", name, cli.PrefixPhrase(b.Prefix), cli.PrefixPhrase(r.options.Prefix))
	}
	if !strings.HasPrefix(r.options.Prefix, b.Prefix) {
		fmt.Fprintf(r.Stderr, "dht: this backup has only the keys%s\n", cli.PrefixPhrase(b.Prefix))
	}
	if r.options.Overwrite && !r.options.DryRun {
		question := fmt.Sprintf("Replace values that were written after the backup of %s?", b.Time.Local().Format("2 Jan 2006 15:04"))
		if err := r.confirm.Ask(question); err != nil {
			return err
		}
	}
	r.count = r.NewKeyCounter()
	if strings.HasPrefix(b.Prefix, r.options.Prefix) {
		r.count.Total = b.Keys
	} else { // the number of keys with the prefix is unknown
		r.count.Fraction = cli.FractionRead(file.file)
	}
	err = r.Connect(cmd, &r.node, cli.KeysScope, func(ctx context.Context, c *client.Client) error {
		c.Waits = r.RetryReporter(r.count.Progress)
		return r.tally(c.Restore(ctx, b, r.options))
	})
	r.count.Progress.Clear()
	if err != nil {
		return fmt.Errorf("%w; %s done: run this again for the rest", err, english.Count(r.count.Keys, "key is", "keys are"))
	}
	if r.count.Keys == 0 {
		r.HintGlob(r.options.Prefix, "restore FILE")
	}
	return cmp.Or(r.printCounts(), r.count.Err())
}

// verify reads the whole backup and checks it, so that nothing is written from a damaged one.
func (r *restore) verify(file *spooledFile) (*client.OpenedBackup, error) {
	count := r.NewKeyCounter()
	defer count.Progress.Clear()
	if file.pipe == nil {
		count.Fraction = cli.FractionRead(file.file)
	}
	file.onRead = func() {
		if count.IsDue() {
			count.Show("verifying the backup")
		}
	}
	defer func() { file.onRead = nil }()
	return client.OpenBackup(file)
}

// printSummary prints the result of --check.
func (r *restore) printSummary(b *client.OpenedBackup) error {
	summary := map[string]any{"cluster": b.Cluster, "time": b.Time, "keys": b.Keys, "consistent": b.Consistent}
	kind, scope := "complete", "cluster"
	if b.Consistent {
		kind = "complete, consistent"
	}
	if b.Prefix != "" {
		summary["prefix"] = strings.ReplaceAll(url.PathEscape(b.Prefix), "%2F", "/") // as --encoded takes it
		scope = "the keys" + cli.PrefixPhrase(b.Prefix) + " in cluster"
	}
	if b.Left {
		summary["left"] = true
		scope = strings.TrimSuffix(scope, "cluster") + "a node that had left its cluster, alone in cluster"
	}
	return r.Print(*r.format, summary, "a %s backup of %s %s, started at %s: %s\n",
		kind, scope, cli.Truncate(b.Cluster), b.Time.Format(time.RFC3339), cli.FormatKeyCount(b.Keys))
}

// openSpooled opens the backup so that it can be read twice. A pipe is spooled to a temporary file.
func (r *restore) openSpooled(name string) (*spooledFile, error) {
	in, err := r.OpenInput(name, "a backup")
	if err != nil {
		return nil, err
	}
	if file, ok := in.(*os.File); ok {
		if info, err := file.Stat(); err != nil || info.Mode().IsRegular() {
			return &spooledFile{file: file}, nil
		}
	}
	spool, err := createUnnamedFile("dht-restore-")
	if err != nil {
		return nil, errors.Join(err, in.Close())
	}
	return &spooledFile{file: spool, pipe: in}, nil
}

// tally counts the results by outcome.
func (r *restore) tally(results iter.Seq2[record.Answer, error]) error {
	for result, err := range results {
		if err != nil {
			return err
		}
		r.count.Add()
		switch result.Status {
		case http.StatusOK:
		case http.StatusNotModified:
			r.unchanged++
		case http.StatusPreconditionFailed:
			r.newer++
		default:
			r.count.FailKey(&result)
		}
	}
	return nil
}

func (r *restore) printCounts() error {
	done := r.count.Keys - r.unchanged - r.newer - r.count.Failed
	counts := map[string]int{"restored": done, "later": r.newer, "failed": r.count.Failed}
	newer := english.Count(r.newer, "has", "have")
	text := fmt.Sprintf("%s as in the backup, %s a later value, %d failed\n", english.Count(done, "key is now", "keys are now"), newer, r.count.Failed)
	if r.options.DryRun {
		counts = map[string]int{"to_restore": done, "there": r.unchanged, "later": r.newer, "failed": r.count.Failed}
		text = fmt.Sprintf("%s would be written; of the others %s as in the backup, %s a later value, %d failed\n",
			cli.FormatKeyCount(done), english.Count(r.unchanged, "is", "are"), newer, r.count.Failed)
	}
	return r.Print(*r.format, counts, "%s", text)
}
