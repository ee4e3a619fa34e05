package data

import (
	"fmt"
	"net/url"
	"strings"
	"time"

	"pipelinedht/cmd/dht/cli"
	"pipelinedht/httpapi/client"
)

// runOnFile implements dht restore for a single file or standard input.
func (r *restore) runOnFile() error {
	file, err := r.openFile()
	if err != nil {
		return err
	}
	defer file.close()
	if r.list || r.at.isGiven() {
		return fmt.Errorf("%w: --list and --at are for a repository, and %s is a single file: --check shows its time", cli.ErrUsage, r.source)
	}

	source, err := r.verifyFile(file)
	if err != nil {
		return err
	}

	b := client.BackupOf(source)
	if r.check {
		r.warnIfLeft(b.Left)
		return r.printSummary(b)
	}
	return r.write(verifiedBackup{b, cli.FractionRead(file.file)})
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
