package data

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"

	"github.com/spf13/cobra"

	"pipelinedht/cmd/dht/cli"
	"pipelinedht/cmd/dht/term"
	"pipelinedht/httpapi/client"
)

// Backup builds dht backup.
func Backup(p *cli.Program) *cobra.Command {
	var encoded cli.EncodedFlag
	f := cli.NewFlagGroup("Flags")
	prefix := f.PrefixFlag("back up only the keys that start with `PREFIX`")
	encoded.AddTo(f, "PREFIX")
	var consistent bool
	f.BoolVar(&consistent, "consistent", false, "save each transaction whole or not at all")
	confirm := p.NewConfirmation(f, "replace FILE without asking, whatever it holds")
	return p.ClientCommand(&cobra.Command{
		Use:   "backup FILE",
		Short: "Back up the whole cluster to a file",
		Long: `Save all keys of the cluster in FILE, with values, versions, media types and TTLs. If FILE is '-', the
backup goes to standard output. It is compressed and has a checksum.

Clients can keep writing, and nodes may join or fail meanwhile. FILE appears when the backup is complete.
Large partitions wait in temporary files beside FILE, or with '-' in TMPDIR. The backup of a node that has left
its cluster never replaces that of another cluster.

Each partition is saved as of its own moment, so a backup may have half a transaction. With --consistent it has
none: transactions pause while it starts, and it needs the permission to read all keys. If a node fails
meanwhile, it begins anew, or with '-' it fails.`,
		Example: `dht backup today.dht
dht backup bank.dht --consistent
dht backup users.dht --prefix users/
dht restore --check today.dht`,
		Args: cli.Operands(1, 1),
	}, cli.KeysScope, 0, func(ctx context.Context, c *client.Client, args []string) (err error) {
		count, fraction, keys := p.NewKeyCounter(), 0.0, 0
		count.Fraction = func() float64 { return fraction }
		options := client.BackupOptions{Progress: func(partitions, total, keys int) {
			fraction = float64(partitions) / float64(total) // keys are spread evenly over partitions
			if count.IsDue() {
				count.Show(cli.FormatKeyCount(keys))
			}
		}}
		if options.Prefix, err = prefix.Decode(nil, encoded); err != nil {
			return err
		}
		options.Consistent = consistent
		options.SawTransactions = func() {
			count.Progress.Clear()
			p.Warnf("transactions ran meanwhile, so this backup may have parts of some: --consistent prevents that")
		}
		c.Waits = p.RetryReporter(count.Progress)
		write := func(w io.Writer) (err error) {
			keys, err = c.BackupWith(ctx, w, options)
			count.Progress.Clear()
			if err == nil && keys == 0 {
				p.HintGlob(options.Prefix, "backup FILE")
			}
			return err
		}
		if args[0] == "-" {
			if term.IsTerminal(p.Stdout) {
				return fmt.Errorf("%w: a terminal cannot show a backup: give a FILE, or send the output into a file or pipe", cli.ErrUsage)
			}
			return write(p.Stdout)
		}
		options.TempDir = filepath.Dir(args[0]) // it has space for a backup, while TMPDIR may be a tmpfs
		options.Check = func(cluster string, left bool) error {
			if err := checkReplacement(p, args[0], cluster, left); err != nil {
				return err
			}
			return confirmReplacement(confirm, args[0], cluster, options.Prefix)
		}
		size, err := writeFileAtomic(args[0], func(file *os.File) error {
			options.Rewind = func(cause error) error {
				count.Progress.Clear()
				p.Warnf("beginning anew: %s", cli.DescribeError(cause, false))
				_, err := file.Seek(0, io.SeekStart)
				return errors.Join(err, file.Truncate(0))
			}
			return write(file)
		})
		if err != nil {
			return err
		}
		_, err = fmt.Fprintf(p.Stdout, "%s%s in %s (%s bytes)\n", cli.FormatKeyCount(keys), cli.PrefixPhrase(options.Prefix), args[0], cli.FormatSize(uint64(size)))
		return err
	}, f)
}
