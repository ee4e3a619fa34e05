package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/spf13/cobra"

	"pipelinedht/httpapi/client"
)

func backupCommand(p *program) *cobra.Command {
	var encoded encodedFlag
	f := newFlagGroup("Flags")
	prefix := f.prefixFlag("back up only the keys that start with `PREFIX`")
	encoded.addTo(f, "PREFIX")
	var consistent bool
	f.BoolVar(&consistent, "consistent", false, "save each transaction whole or not at all")
	return p.clientCommand(&cobra.Command{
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
		Args: operands(1, 1),
	}, 0, func(ctx context.Context, c *client.Client, args []string) (err error) {
		count, fraction, keys := p.newKeyCounter(), 0.0, 0
		count.fraction = func() float64 { return fraction }
		options := client.BackupOptions{Progress: func(partitions, total, keys int) {
			if fraction = float64(partitions) / float64(total); count.isDue() { // keys are spread evenly over partitions
				count.show(formatKeyCount(keys))
			}
		}}
		if options.Prefix, err = prefix.decode(nil, encoded); err != nil {
			return err
		}
		options.Consistent, options.SawTransactions = consistent, func() {
			count.progress.clear()
			p.warnf("transactions ran meanwhile, so this backup may have parts of some: --consistent prevents that")
		}
		c.Waits = p.retryReporter(count.progress)
		write := func(w io.Writer) (err error) {
			keys, err = c.BackupWith(ctx, w, options)
			count.progress.clear()
			if err == nil && keys == 0 {
				p.hintGlob(options.Prefix, "backup FILE")
			}
			return err
		}
		if args[0] == "-" {
			if isTerminal(p.stdout) {
				return fmt.Errorf("%w: a terminal cannot show a backup: give a FILE, or send the output into a file or pipe", errUsage)
			}
			return write(p.stdout)
		}
		options.TempDir = filepath.Dir(args[0]) // it has space for a backup, while TMPDIR may be a tmpfs
		options.Check = func(cluster string, left bool) error { return p.checkReplacement(args[0], cluster, left) }
		size, err := writeFileAtomic(args[0], func(file *os.File) error {
			options.Rewind = func(cause error) error {
				count.progress.clear()
				p.warnf("beginning anew: %s", describeError(cause, false))
				_, err := file.Seek(0, io.SeekStart)
				return errors.Join(err, file.Truncate(0))
			}
			return write(file)
		})
		if err != nil {
			return err
		}
		_, err = fmt.Fprintf(p.stdout, "%s%s in %s (%s bytes)\n", formatKeyCount(keys), prefixPhrase(options.Prefix), args[0], formatSize(uint64(size)))
		return err
	}, f)
}

// checkReplacement decides whether a backup of cluster may replace the file name. A node that has left has only a part of
// its former cluster's keys, so its backup replaces none of another cluster. Otherwise a new cluster ID may be right, as after
// a recovery, and causes a warning.
func (p *program) checkReplacement(name, cluster string, left bool) error {
	former, err := clusterOfBackup(name)
	switch {
	case errors.Is(err, fs.ErrNotExist), errors.Is(err, client.ErrDamaged), former == cluster:
		return nil
	case left && err != nil:
		return fmt.Errorf("this node has left its cluster, and %s may be a backup of that cluster: %w", name, err)
	case left:
		return fmt.Errorf("%s is a backup of cluster %s, and stays as it is: this node has left its cluster, and has only the keys that it kept. "+
			"Name a member with --addr, or give another FILE", name, truncate(former))
	case err == nil:
		p.warnf("warning: this backup of cluster %s replaces one of cluster %s in %s", truncate(cluster), truncate(former), name)
	}
	return nil
}

func clusterOfBackup(name string) (string, error) {
	file, err := os.Open(name)
	if err != nil {
		return "", err
	}
	defer file.Close()
	return client.BackupCluster(file)
}
