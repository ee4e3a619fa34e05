package harness

import (
	"bufio"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"time"

	"github.com/klauspost/compress/zstd"
)

// backupWithin is how long dht backup may take. It tries for a minute while no node answers.
const backupWithin = 3 * time.Minute

// Backup runs dht backup, and returns the records in its file. dht backup asks the node at address, a
// host:port, first. The file is in dir, and is removed.
func Backup(address, dir string) ([]Record, error) {
	work, err := os.MkdirTemp(dir, "backup-")
	if err != nil {
		return nil, err
	}
	defer os.RemoveAll(work)
	said, err := os.Create(filepath.Join(work, "output"))
	if err != nil {
		return nil, err
	}
	defer said.Close()
	name := filepath.Join(work, "backup.zst")
	p, err := StartProcess([]string{program, "backup", "--addr", address, name}, nil, said)
	if err != nil {
		return nil, err
	}
	if !p.waitFor(backupWithin) {
		p.Kill()
		return nil, fmt.Errorf("dht backup: still running after %v", backupWithin)
	}
	if p.err != nil {
		text, err := os.ReadFile(said.Name())
		return nil, errors.Join(fmt.Errorf("dht backup: %w: %s", p.err, text), err)
	}
	return readBackup(name)
}

// readBackup returns the records of a backup. A partition may begin several times. Then only the last time
// counts.
func readBackup(name string) ([]Record, error) {
	file, err := os.Open(name)
	if err != nil {
		return nil, err
	}
	defer file.Close()
	z, err := zstd.NewReader(file)
	if err != nil {
		return nil, err
	}
	defer z.Close()
	var all, latest []Record // latest has the records of the current partition
	partition := -1
	for in := bufio.NewReader(z); ; {
		line, err := in.ReadBytes('\n')
		if err == io.EOF {
			return append(all, latest...), nil
		}
		var one struct {
			Record
			Event     string
			Partition int
		}
		if err == nil {
			err = json.Unmarshal(line, &one)
		}
		switch {
		case err != nil:
			return nil, CorruptError{fmt.Errorf("dht backup ended with status 0, and wrote a damaged file: %w", err)}
		case one.Event == "":
			latest = append(latest, one.Record)
		case one.Event == "snapshot":
			if one.Partition != partition {
				all = append(all, latest...)
			}
			partition, latest = one.Partition, nil
		}
	}
}
