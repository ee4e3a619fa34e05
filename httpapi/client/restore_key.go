package client

import "pipelinedht/httpapi/record/backupfile"

// only returns the backup filtered to one key, or the whole backup if key is empty.
func (b *OpenedBackup) only(key string) *OpenedBackup {
	if key == "" {
		return b
	}
	return BackupOf(keySource{b.source, key})
}

type keySource struct {
	backupfile.Source
	key string
}

// Records implements backupfile.Source.
func (s keySource) Records(fn backupfile.LineFunc) error {
	return s.Source.Records(func(line []byte, snapshot *marker) error {
		key, err := backupfile.Key(line)
		if err != nil || string(key) != s.key {
			return err
		}
		return fn(line, snapshot)
	})
}
