package data

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"strings"

	"pipelinedht/cmd/dht/cli"
	"pipelinedht/httpapi/client"
)

// checkReplacement returns an error if the new backup must not overwrite the named file. A node that has left its
// cluster holds only some of the keys, so its backup must not replace a backup with a different cluster ID. For other
// nodes a different ID only causes a warning, because it is expected after a recovery.
func checkReplacement(p *cli.Program, name, cluster string, left bool) error {
	former, err := clusterOfBackup(name)
	switch {
	case errors.Is(err, fs.ErrNotExist), errors.Is(err, client.ErrDamaged), former == cluster:
		return nil
	case left && err != nil:
		return fmt.Errorf("this node has left its cluster, and %s may be a backup of that cluster: %w", name, err)
	case left:
		return fmt.Errorf("%s is a backup of cluster %s, and was not replaced: this node has left its cluster, "+
			"and has only the keys that it kept. Name a member with --addr, or give another FILE", name, cli.Truncate(former))
	case err == nil:
		p.Warnf("warning: this backup of cluster %s replaces a backup of cluster %s in %s", cli.Truncate(cluster), cli.Truncate(former), name)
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

// confirmReplacement prompts before the named file is overwritten, unless the new backup supersedes it.
func confirmReplacement(confirm *cli.Confirmation, name, cluster, prefix string) error {
	if !confirm.WouldAsk() {
		return nil
	}
	loss := describeLoss(name, cluster, prefix)
	if loss == "" {
		return nil
	}

	if err := confirm.Ask(fmt.Sprintf("%s %s. Replace it?", name, loss)); err != nil {
		return err
	}
	confirm.Yes = true // do not prompt again if a consistent backup restarts
	return nil
}

// describeLoss explains why overwriting the named file could lose data. It returns "" if the file is missing or empty,
// or is a backup of the same cluster that the new prefix covers.
func describeLoss(name, cluster, prefix string) string {
	if info, err := os.Stat(name); err != nil || info.Size() == 0 {
		return ""
	}
	file, err := os.Open(name)
	if err != nil {
		return "cannot be read"
	}
	defer file.Close()

	formerCluster, err := client.BackupCluster(file)
	switch {
	case err != nil:
		return "is not a backup"
	case formerCluster != cluster:
		return "is a backup of another cluster"
	case prefix == "":
		return ""
	}

	former, err := client.OpenBackup(file) // reads the whole file, so it comes last
	switch {
	case err != nil:
		return "is a corrupt backup"
	case !strings.HasPrefix(former.Prefix, prefix):
		return "is a backup with keys outside this prefix"
	}
	return ""
}
