package harness

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"time"

	"github.com/klauspost/compress/zstd"
)

// backupTimeout bounds dht backup, which retries for a minute while no node responds.
const backupTimeout = 3 * time.Minute

// Backup runs dht backup with extra arguments against the node at address (host:port), and returns the records that it
// wrote. The file is created below dir and removed afterwards. When ctx is done, Backup interrupts the command as Ctrl-C
// does.
func Backup(ctx context.Context, address, dir string, args ...string) ([]Record, error) {
	work, err := os.MkdirTemp(dir, "backup-")
	if err != nil {
		return nil, err
	}
	defer os.RemoveAll(work)
	output, err := os.Create(filepath.Join(work, "output"))
	if err != nil {
		return nil, err
	}
	defer output.Close()

	name := filepath.Join(work, "backup.zst")
	p, err := StartProcess(append([]string{program, "backup", "--addr", address, name}, args...), nil, output)
	if err != nil {
		return nil, err
	}
	defer context.AfterFunc(ctx, func() { _ = p.signal(os.Interrupt) })() // backupTimeout applies if this fails

	if !p.waitFor(backupTimeout) {
		p.Kill()
		return nil, fmt.Errorf("dht backup: still running after %v", backupTimeout)
	}
	if p.err != nil {
		text, err := os.ReadFile(output.Name())
		return nil, errors.Join(fmt.Errorf("dht backup: %w: %s", p.err, text), err)
	}
	return readBackup(name)
}

// readBackup returns the records of a backup file. A partition's snapshot may restart several times, and only the
// last one counts.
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

	var all, latest []Record // latest holds the current partition's records
	partition := -1
	for in := bufio.NewReader(z); ; {
		line, err := in.ReadBytes('\n')
		if err == io.EOF {
			return append(all, latest...), nil
		}

		var rec struct {
			Record
			Event     string
			Partition int
		}
		if err == nil {
			err = json.Unmarshal(line, &rec)
		}

		switch {
		case err != nil:
			return nil, CorruptError{fmt.Errorf("dht backup exited with status 0, but wrote a corrupt file: %w", err)}
		case rec.Event == "":
			latest = append(latest, rec.Record)
		case rec.Event == "snapshot":
			if rec.Partition != partition {
				all = append(all, latest...)
			}
			partition = rec.Partition
			latest = nil
		}
	}
}
