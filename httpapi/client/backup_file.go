package client

import (
	"io"
	"time"

	"pipelinedht/httpapi/record/backupfile"
)

// marker is a line of a backup that is not a record. Package backupfile describes the format.
type marker = backupfile.Marker

// OpenedBackup is a backup that OpenBackup has verified. Pass it to Client.Restore.
type OpenedBackup struct {
	Cluster string    // ID of the cluster that was backed up
	Time    time.Time // when the backup started
	Keys    int
	Prefix  string // only keys with this prefix were backed up; empty for all keys
	// Consistent is true if the backup has each transaction fully or not at all. Releases up to 0.6.0 did not record this.
	Consistent bool
	// Left is true if the backup was taken from a node that had left its cluster, and so contains only the keys that
	// the node kept. Releases up to 0.7.0 did not record this.
	Left bool

	source backupfile.Source
}

// ErrDamaged means that a file is not a backup, or is truncated or corrupt.
var ErrDamaged = backupfile.ErrDamaged

// OpenBackup reads a whole backup and verifies its checksum and completeness. After ErrDamaged, nothing in the
// file can be trusted. A restore reads file again, so it must stay open.
func OpenBackup(file io.ReadSeeker) (*OpenedBackup, error) {
	source, err := backupfile.OpenFile(file)
	if err != nil {
		return nil, err
	}
	return BackupOf(source), nil
}

// BackupOf returns an OpenedBackup that reads from source. Keys is -1 if the source has not counted its keys. The dht
// command uses BackupOf for a repository's restore points; other programs should use OpenBackup.
func BackupOf(source backupfile.Source) *OpenedBackup {
	s := source.Summary()
	return &OpenedBackup{Cluster: s.Cluster, Time: s.Time, Keys: s.Keys, Prefix: s.Prefix, Consistent: s.Consistent, Left: s.Left, source: source}
}

// BackupCluster returns the ID of the cluster that a backup was taken from. It reads only the header, and does not
// verify the rest of file.
func BackupCluster(file io.ReadSeeker) (cluster string, err error) {
	if _, err := file.Seek(0, io.SeekStart); err != nil {
		return "", err
	}
	header, err := backupfile.ReadHeader(file)
	return header.Cluster, err
}
