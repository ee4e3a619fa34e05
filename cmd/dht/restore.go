package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"iter"
	"net/http"
	"net/url"
	"os"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"pipelinedht/cmd/internal/english"
	"pipelinedht/httpapi/client"
	"pipelinedht/httpapi/record"
)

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
	r := restore{program: p, what: client.Restoring{Parallel: true}}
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
	b, err := r.verify(file)
	if file.full != nil {
		return fmt.Errorf("cannot keep the backup while it is checked: %w; set TMPDIR to a directory with more space", file.full)
	}
	if err != nil {
		return fmt.Errorf("%s: %w; nothing was written", name, err)
	}
	if r.check {
		return r.describe(b)
	}
	if !strings.HasPrefix(r.what.Prefix, b.Prefix) && !strings.HasPrefix(b.Prefix, r.what.Prefix) {
		return fmt.Errorf("%s has only the keys%s, and so none%s; nothing was written", name, withPrefix(b.Prefix), withPrefix(r.what.Prefix))
	}
	if !strings.HasPrefix(r.what.Prefix, b.Prefix) {
		fmt.Fprintf(r.stderr, "dht: this backup has only the keys%s\n", withPrefix(b.Prefix))
	}
	r.count = r.newCounter()
	if strings.HasPrefix(b.Prefix, r.what.Prefix) {
		r.count.of = b.Keys
	} else { // nobody knows how many of the keys are wanted
		r.count.share = shareRead(file.file)
	}
	err = r.node.with(ctx, func(ctx context.Context, c *client.Client) error {
		c.Waits = r.waits(r.count.progress)
		return r.tally(c.Restore(ctx, b, r.what))
	})
	r.count.progress.end()
	if err != nil {
		return fmt.Errorf("%w; %s done: run this again for the rest", err, english.Count(r.count.keys, "key is", "keys are"))
	}
	if r.count.keys == 0 {
		r.explainStar(r.what.Prefix, "restore FILE --prefix")
	}
	return errors.Join(r.printCounts(), r.count.status())
}

// verify reads a backup to its end.
func (r *restore) verify(file *rereadable) (*client.OpenedBackup, error) {
	count := r.newCounter()
	defer count.progress.end()
	if file.pipe == nil {
		count.share = shareRead(file.file)
	}
	file.onRead = func() {
		if count.isDue() {
			count.show("verifying the backup")
		}
	}
	defer func() { file.onRead = nil }()
	return client.OpenBackup(file)
}

// describe prints what --check has found.
func (r *restore) describe(b *client.OpenedBackup) error {
	about := map[string]any{"cluster": b.Cluster, "time": b.Time, "keys": b.Keys}
	of := "cluster"
	if b.Prefix != "" {
		about["prefix"] = strings.ReplaceAll(url.PathEscape(b.Prefix), "%2F", "/") // as --encoded takes it
		of = "the keys" + withPrefix(b.Prefix) + " in cluster"
	}
	return r.print(*r.as, about, "a complete backup of %s %s, started at %s: %s\n",
		of, shortened(b.Cluster), b.Time.Format(time.RFC3339), countedKeys(b.Keys))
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
	text := fmt.Sprintf("%s as in the backup, %d have a later value, %d failed\n", english.Count(done, "key is now", "keys are now"), r.later, r.count.failed)
	if r.what.DryRun {
		counts = map[string]int{"to_restore": done, "there": r.there, "later": r.later, "failed": r.count.failed}
		text = fmt.Sprintf("%s would be written; of the others %d are as in the backup, %d have a later value, %d failed\n",
			countedKeys(done), r.there, r.later, r.count.failed)
	}
	return r.print(*r.as, counts, "%s", text)
}

// rereadable is a file, which may grow by what is read from a pipe. The pipe is read only as far as needed, so
// input that is not a backup is refused before it fills the disk.
type rereadable struct {
	file *os.File
	pipe io.ReadCloser // nil if file has everything
	full error         // why file could not grow

	onRead func() // nil: none
}

// Read implements io.Reader.
func (r *rereadable) Read(p []byte) (int, error) {
	if r.onRead != nil {
		r.onRead()
	}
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
