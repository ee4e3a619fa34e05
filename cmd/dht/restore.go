package main

import (
	"cmp"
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
	node    remote
	options client.Restoring
	check   bool
	format  *outputFormat

	count     *keyCounter
	unchanged int // keys that already equal the backup; only a dry run finds them
	newer     int // keys written after the backup
}

func restoreCommand(p *program) *cobra.Command {
	r := restore{program: p, options: client.Restoring{Parallel: true}}
	var encoded encodedFlag
	f := newFlagGroup("Flags")
	prefix := f.prefixFlag("restore only the keys that start with `PREFIX`")
	encoded.addTo(f, "PREFIX")
	f.BoolVar(&r.options.Overwrite, "overwrite", false, "also replace values that are newer than the backup")
	f.BoolVar(&r.options.DryRun, "dry-run", false, "only report what would be written")
	f.BoolVar(&r.check, "check", false, "only verify and describe FILE; this needs no node")
	r.format = f.outputFlag()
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
	addFlagGroups(cmd, f, r.node.flags(0))
	p.registerCompletion(cmd, &r.node)
	for _, other := range []string{"prefix", "overwrite", "dry-run"} {
		cmd.MarkFlagsMutuallyExclusive("check", other)
	}
	cmd.RunE = p.runE(func(cmd *cobra.Command, args []string) (err error) {
		if r.options.Prefix, err = prefix.decode(nil, encoded); err != nil {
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
		r.warnf("warning: this backup is of a node that had left its cluster, so it has only the keys that this node kept")
	}
	if r.check {
		return r.printSummary(b)
	}
	if !strings.HasPrefix(r.options.Prefix, b.Prefix) && !strings.HasPrefix(b.Prefix, r.options.Prefix) {
		return fmt.Errorf("%s has only the keys%s, and so none%s; nothing was written", name, prefixPhrase(b.Prefix), prefixPhrase(r.options.Prefix))
	}
	if !strings.HasPrefix(r.options.Prefix, b.Prefix) {
		fmt.Fprintf(r.stderr, "dht: this backup has only the keys%s\n", prefixPhrase(b.Prefix))
	}
	r.count = r.newKeyCounter()
	if strings.HasPrefix(b.Prefix, r.options.Prefix) {
		r.count.total = b.Keys
	} else { // the number of keys with the prefix is unknown
		r.count.fraction = fractionRead(file.file)
	}
	err = r.connect(cmd, &r.node, func(ctx context.Context, c *client.Client) error {
		c.Waits = r.retryReporter(r.count.progress)
		return r.tally(c.Restore(ctx, b, r.options))
	})
	r.count.progress.clear()
	if err != nil {
		return fmt.Errorf("%w; %s done: run this again for the rest", err, english.Count(r.count.keys, "key is", "keys are"))
	}
	if r.count.keys == 0 {
		r.hintGlob(r.options.Prefix, "restore FILE")
	}
	return cmp.Or(r.printCounts(), r.count.err())
}

// verify reads the whole backup and checks it, so that nothing is written from a damaged one.
func (r *restore) verify(file *spooledFile) (*client.OpenedBackup, error) {
	count := r.newKeyCounter()
	defer count.progress.clear()
	if file.pipe == nil {
		count.fraction = fractionRead(file.file)
	}
	file.onRead = func() {
		if count.isDue() {
			count.show("verifying the backup")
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
		scope = "the keys" + prefixPhrase(b.Prefix) + " in cluster"
	}
	if b.Left {
		summary["left"] = true
		scope = strings.TrimSuffix(scope, "cluster") + "a node that had left its cluster, alone in cluster"
	}
	return r.print(*r.format, summary, "a %s backup of %s %s, started at %s: %s\n",
		kind, scope, truncate(b.Cluster), b.Time.Format(time.RFC3339), formatKeyCount(b.Keys))
}

// openSpooled opens the backup so that it can be read twice. A pipe is spooled to a temporary file.
func (r *restore) openSpooled(name string) (*spooledFile, error) {
	in, err := r.openInput(name, "a backup")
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
		r.count.add()
		switch result.Status {
		case http.StatusOK:
		case http.StatusNotModified:
			r.unchanged++
		case http.StatusPreconditionFailed:
			r.newer++
		default:
			r.count.failKey(&result)
		}
	}
	return nil
}

func (r *restore) printCounts() error {
	done := r.count.keys - r.unchanged - r.newer - r.count.failed
	counts := map[string]int{"restored": done, "later": r.newer, "failed": r.count.failed}
	newer := english.Count(r.newer, "has", "have")
	text := fmt.Sprintf("%s as in the backup, %s a later value, %d failed\n", english.Count(done, "key is now", "keys are now"), newer, r.count.failed)
	if r.options.DryRun {
		counts = map[string]int{"to_restore": done, "there": r.unchanged, "later": r.newer, "failed": r.count.failed}
		text = fmt.Sprintf("%s would be written; of the others %s as in the backup, %s a later value, %d failed\n",
			formatKeyCount(done), english.Count(r.unchanged, "is", "are"), newer, r.count.failed)
	}
	return r.print(*r.format, counts, "%s", text)
}

// spooledFile is a seekable reader of a regular file, or of a pipe that it appends to a temporary file. The pipe is
// read only on demand, so input that is not a backup is rejected before it fills the disk.
type spooledFile struct {
	file     *os.File
	pipe     io.ReadCloser // nil if file has everything
	spoolErr error         // of the last append to file

	onRead func() // called before each read, for progress; may be nil
}

// Read implements io.Reader.
func (r *spooledFile) Read(p []byte) (int, error) {
	if r.onRead != nil {
		r.onRead()
	}
	n, err := r.file.Read(p)
	if err != io.EOF || r.pipe == nil {
		return n, err
	}
	n, err = r.pipe.Read(p)
	if _, r.spoolErr = r.file.Write(p[:n]); r.spoolErr != nil {
		return 0, r.spoolErr
	}
	return n, err
}

// Seek implements io.Seeker, within what was read.
func (r *spooledFile) Seek(offset int64, whence int) (int64, error) {
	return r.file.Seek(offset, whence)
}

func (r *spooledFile) close() {
	r.file.Close()
	if r.pipe != nil {
		r.pipe.Close()
	}
}
