package harness

import (
	"bufio"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/klauspost/compress/zstd"
)

// Record is what a list, a feed or a backup tells of a key.
type Record struct{ Key, Value, ETag string }

// backupWithin is how long dht backup may take. It tries for a minute while no node answers.
const backupWithin = 3 * time.Minute

// CorruptError says that an answer ended like a complete one, but cannot be complete.
type CorruptError struct{ error }

// List returns all keys with a prefix and their values, in the order of the answer.
func (c *Client) List(prefix string) ([]Record, error) {
	a, err := c.Do("GET", "/db?values&prefix="+url.QueryEscape(prefix), nil)
	if err != nil {
		return nil, err
	}
	var all []Record
	for line := range strings.Lines(a.Body) {
		var r Record
		if err := json.Unmarshal([]byte(line), &r); err != nil {
			return nil, CorruptError{fmt.Errorf("the list has ended well with the line %q: %w", abridged(line), err)}
		}
		all = append(all, r)
	}
	return all, nil
}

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
