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

// checkReplacement decides whether a backup of cluster may replace the file name. A node that has left has only a part of
// its former cluster's keys, so its backup replaces none of another cluster. Otherwise a new cluster ID may be right, as after
// a recovery, and causes a warning.
func checkReplacement(p *cli.Program, name, cluster string, left bool) error {
	former, err := clusterOfBackup(name)
	switch {
	case errors.Is(err, fs.ErrNotExist), errors.Is(err, client.ErrDamaged), former == cluster:
		return nil
	case left && err != nil:
		return fmt.Errorf("this node has left its cluster, and %s may be a backup of that cluster: %w", name, err)
	case left:
		return fmt.Errorf("%s is a backup of cluster %s, and stays as it is: this node has left its cluster, and has only the keys that it kept. "+
			"Name a member with --addr, or give another FILE", name, cli.Truncate(former))
	case err == nil:
		p.Warnf("warning: this backup of cluster %s replaces one of cluster %s in %s", cli.Truncate(cluster), cli.Truncate(former), name)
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

// confirmReplacement asks before a backup of a cluster's keys with a prefix replaces anything but an older one of them.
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
	confirm.Yes = true // a consistent backup that begins anew does not ask again
	return nil
}

// describeLoss says what the file name is, or returns "" if the new backup supersedes it.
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
		return "is a damaged backup"
	case !strings.HasPrefix(former.Prefix, prefix):
		return "is a backup with keys outside this prefix"
	}
	return ""
}
