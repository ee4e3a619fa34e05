package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"iter"
	"net/http"
	"os"
	"path/filepath"
	"time"

	"github.com/spf13/cobra"

	"pipelinedht/cmd/internal/node"
	"pipelinedht/httpapi/client"
	"pipelinedht/httpapi/record"
)

func backupCommand(p *program) *cobra.Command {
	return p.ask(&cobra.Command{
		Use:   "backup FILE",
		Short: "Back up the whole cluster to a file",
		Long: `Save all keys of the cluster in FILE, with values, versions, media types and TTLs. If FILE is '-', the
backup goes to standard output. It is compressed and has a checksum.

Clients can keep writing, and nodes may join or fail meanwhile. FILE appears when the backup is complete.`,
		Example: `dht backup today.dht
dht restore --check today.dht`,
		Args: operands(1, 1),
	}, 0, func(ctx context.Context, c *client.Client, args []string) error {
		count, keys := p.newCounter(), 0
		c.Waits = p.waits(count.progress)
		write := func(to io.Writer) (err error) {
			defer count.progress.end()
			keys, err = c.Backup(ctx, to, func(partitions, of, keys int) {
				count.show(fmt.Sprintf("%d %% of the cluster, %s", 100*partitions/of, countedKeys(keys)))
			})
			return err
		}
		if args[0] == "-" {
			if isTerminal(p.stdout) {
				return fmt.Errorf("%w: a terminal cannot show a backup: give a FILE, or send the output into a file or pipe", errUsage)
			}
			return write(p.stdout)
		}
		size, err := writeWhole(args[0], write)
		if err != nil {
			return err
		}
		_, err = fmt.Fprintf(p.stdout, "%s in %s (%s bytes)\n", countedKeys(keys), args[0], shortSize(uint64(size)))
		return err
	})
}

// writeWhole calls write to fill a file. The file gets its name when all of it is on disk. Only its owner may
// read it.
func writeWhole(name string, write func(io.Writer) error) (size int64, err error) {
	if info, err := os.Stat(name); err == nil && !info.Mode().IsRegular() {
		return 0, fmt.Errorf("%w: %s is not a regular file: give another name, or - for standard output", errUsage, name)
	}
	dir := filepath.Dir(name)
	f, err := os.CreateTemp(dir, "."+filepath.Base(name)+"-")
	if about := new(fs.PathError); errors.As(err, &about) {
		about.Path = dir // the user does not know the file's name
	}
	if err != nil {
		return 0, err
	}
	defer os.Remove(f.Name()) // unless it has its name by then
	defer f.Close()
	if err := write(f); err != nil {
		return 0, err
	}
	size, err = f.Seek(0, io.SeekCurrent)
	if err = errors.Join(err, f.Sync(), f.Close()); err != nil {
		return 0, err
	}
	if err := os.Rename(f.Name(), name); err != nil {
		return 0, err
	}
	d, err := os.Open(dir)
	if err != nil {
		return 0, err
	}
	return size, errors.Join(d.Sync(), d.Close())
}

// restore is a run of dht restore.
type restore struct {
	*program
	node  remote
	what  client.Restoring
	check bool
	as    *outputForm

	count *counter
	there int // keys that a dry run has found to be as in the backup
	later int // keys that have a later value
}

func restoreCommand(p *program) *cobra.Command {
	r := restore{program: p}
	var encoded encodedFlag
	f := newGroup("Flags")
	f.StringVar(&r.what.Prefix, "prefix", "", "restore only the keys that start with `PREFIX`")
	encoded.addTo(f, "PREFIX")
	f.BoolVar(&r.what.Overwrite, "overwrite", false, "also replace values that are newer than the backup")
	f.BoolVar(&r.what.DryRun, "dry-run", false, "only report what would be written")
	f.BoolVar(&r.check, "check", false, "only verify and describe FILE; this needs no node")
	r.as = f.output()
	cmd := &cobra.Command{
		Use:   "restore FILE",
		Short: "Restore a backup into the cluster",
		Long: `Write the keys of a backup into the cluster. If FILE is '-', the backup comes from standard input. Clients can
keep working meanwhile.

A key that was changed after the backup keeps its new value, unless you give --overwrite. A key that was deleted
after the backup comes back. Keys that are not in the backup stay. If FILE is damaged, nothing is written.`,
		Example: `dht restore today.dht --dry-run
dht restore today.dht --prefix users/`,
		Args: operands(1, 1),
	}
	addGroups(cmd, f, r.node.group(0))
	for _, other := range []string{"prefix", "overwrite", "dry-run"} {
		cmd.MarkFlagsMutuallyExclusive("check", other)
	}
	cmd.RunE = p.do(func(cmd *cobra.Command, args []string) (err error) {
		if r.what.Prefix, err = encoded.decode(r.what.Prefix); err != nil {
			return err
		}
		return r.run(cmd.Context(), args[0])
	})
	return cmd
}

func (r *restore) run(ctx context.Context, name string) error {
	file, err := r.openWhole(name)
	if err != nil {
		return err
	}
	defer file.close()
	r.count = r.newCounter()
	if r.count.progress.terminal {
		r.count.progress.show("verifying the backup")
	}
	b, err := client.OpenBackup(file)
	r.count.progress.end()
	if file.full != nil {
		return fmt.Errorf("cannot keep the backup while it is checked: %w; set TMPDIR to a directory with more space", file.full)
	}
	if err != nil {
		return fmt.Errorf("%s: %w; nothing was written", name, err)
	}
	if r.check {
		return r.print(*r.as, map[string]any{"cluster": b.Cluster, "time": b.Time, "keys": b.Keys},
			"a complete backup of cluster %s, started at %s: %s\n", shortened(b.Cluster), b.Time.Format(time.RFC3339), countedKeys(b.Keys))
	}
	r.count.of = b.Keys
	err = r.node.with(ctx, func(ctx context.Context, c *client.Client) error {
		c.Waits = r.waits(r.count.progress)
		return r.tally(c.Restore(ctx, b, r.what))
	})
	r.count.progress.end()
	if err != nil {
		return fmt.Errorf("%w; %s done: run this again for the rest", err, node.Counted(r.count.keys, "key is", "keys are"))
	}
	return errors.Join(r.printCounts(), r.count.status())
}

// openWhole opens a file that is read twice. What comes from a pipe is kept in a temporary file meanwhile.
func (r *restore) openWhole(name string) (*rereadable, error) {
	in, err := r.open(name, "a backup")
	if err != nil {
		return nil, err
	}
	if file, ok := in.(*os.File); ok {
		if info, err := file.Stat(); err != nil || info.Mode().IsRegular() {
			return &rereadable{file: file}, nil
		}
	}
	spool, err := os.CreateTemp("", "dht-restore-")
	if err != nil {
		return nil, errors.Join(err, in.Close())
	}
	return &rereadable{file: spool, pipe: in}, os.Remove(spool.Name()) // the open file stays
}

// rereadable is a file, which may grow by what is read from a pipe. The pipe is read only as far as needed, so
// input that is not a backup is refused before it fills the disk.
type rereadable struct {
	file *os.File
	pipe io.ReadCloser // nil if file has everything
	full error         // why file could not grow
}

// Read implements io.Reader.
func (r *rereadable) Read(p []byte) (int, error) {
	n, err := r.file.Read(p)
	if err != io.EOF || r.pipe == nil {
		return n, err
	}
	n, err = r.pipe.Read(p)
	if _, r.full = r.file.Write(p[:n]); r.full != nil {
		return 0, r.full
	}
	return n, err
}

// Seek implements io.Seeker, within what was read.
func (r *rereadable) Seek(offset int64, whence int) (int64, error) {
	return r.file.Seek(offset, whence)
}

func (r *rereadable) close() {
	r.file.Close()
	if r.pipe != nil {
		r.pipe.Close()
	}
}

// tally counts what became of the keys.
func (r *restore) tally(answers iter.Seq2[record.Answer, error]) error {
	for a, err := range answers {
		if err != nil {
			return err
		}
		r.count.add()
		switch a.Status {
		case http.StatusOK:
		case http.StatusNotModified:
			r.there++
		case http.StatusPreconditionFailed:
			r.later++
		default:
			r.count.failKey(&a)
		}
	}
	return nil
}

func (r *restore) printCounts() error {
	done := r.count.keys - r.there - r.later - r.count.failed
	counts := map[string]int{"restored": done, "later": r.later, "failed": r.count.failed}
	text := fmt.Sprintf("%s as in the backup, %d have a later value, %d failed\n", node.Counted(done, "key is now", "keys are now"), r.later, r.count.failed)
	if r.what.DryRun {
		counts = map[string]int{"to_restore": done, "there": r.there, "later": r.later, "failed": r.count.failed}
		text = fmt.Sprintf("%s would be written; of the others %d are as in the backup, %d have a later value, %d failed\n",
			countedKeys(done), r.there, r.later, r.count.failed)
	}
	return r.print(*r.as, counts, "%s", text)
}
