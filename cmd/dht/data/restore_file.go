package data

import (
	"errors"
	"fmt"
	"net/url"
	"os"
	"strings"
	"time"

	"pipelinedht/cmd/dht/cli"
	"pipelinedht/httpapi/client"
	"pipelinedht/httpapi/client/tempfile"
)

// runOnFile implements dht restore for a single file or standard input.
func (r *restore) runOnFile() error {
	file, err := r.openSpooled(r.source)
	if err != nil {
		return err
	}
	defer file.close()
	if r.list || !r.at.IsZero() {
		return fmt.Errorf("%w: --list and --at are for a repository, and %s is a single file: --check shows its time", cli.ErrUsage, r.source)
	}

	b, err := r.verify(file)
	if file.spoolErr != nil {
		return fmt.Errorf("cannot write a temporary copy of the backup to verify it: %w; set TMPDIR to a directory with more space", file.spoolErr)
	}
	if err != nil {
		return fmt.Errorf("%s: %w; nothing was written", r.source, err)
	}

	if r.check {
		r.warnIfLeft(b)
		return r.printSummary(b)
	}
	return r.write(verifiedBackup{b, cli.FractionRead(file.file)})
}

// verify reads and checks the whole backup, so that nothing is restored from a corrupt file.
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
	kind := "complete"
	scope := "cluster"
	if b.Consistent {
		kind = "complete, consistent"
	}
	if b.Prefix != "" {
		summary["prefix"] = strings.ReplaceAll(url.PathEscape(b.Prefix), "%2F", "/") // in the format of --encoded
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

	spool, err := tempfile.Create("", "dht-restore-")
	if err != nil {
		return nil, errors.Join(err, in.Close())
	}
	return &spooledFile{file: spool, pipe: in}, nil
}
