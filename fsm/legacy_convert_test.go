package fsm

import (
	"errors"
	"hash/crc32"
	"io"
	"os"
	"path/filepath"
	"testing"

	"github.com/hashicorp/raft"

	"pipelinedht/fsm/raftfix"
	"pipelinedht/tests/harness"
)

// writeLegacySnapshot writes a snapshot of an empty state in the legacy format.
func writeLegacySnapshot(t *testing.T, dir string, index uint64) (path string) {
	t.Helper()
	snapshots, err := raft.NewFileSnapshotStore(dir, 2, io.Discard)
	harness.Must(t, err)
	sink, err := snapshots.Create(1, index, 1, raft.Configuration{}, 1, nil)
	harness.Must(t, err)
	body := []byte{1, 0, 0, 0}
	sum := crc32.Checksum(body, crc32.MakeTable(crc32.Castagnoli))
	content := append(make([]byte, 4), body...)
	content = append(content, byte(sum>>24), byte(sum>>16), byte(sum>>8), byte(sum))
	_, err = sink.Write(content)
	harness.Must(t, errors.Join(err, sink.Close()))
	return filepath.Join(dir, "snapshots", sink.ID(), "state.bin")
}

// With a gap between the snapshot and the log, Raft would panic or miss entries.
func TestLegacyConversionRefusesLogGap(t *testing.T) {
	t.Parallel()
	for what, c := range map[string]struct {
		snapshots, deleted uint64 // how many snapshots, ending at entries 1 and 2; how many entries are cut from the log
		damaged            bool   // the last snapshot is corrupt
		want               error
	}{
		"that is complete":                   {2, 0, false, nil},
		"without what the snapshots have":    {2, 2, false, nil},
		"with a damaged snapshot":            {2, 1, true, nil},
		"with a damaged snapshot, and a gap": {2, 2, true, ErrCorrupt},
		"with a damaged snapshot only":       {1, 0, true, nil},
		"with a gap before its log":          {0, 1, false, ErrCorrupt},
	} {
		dir := filepath.Join(harness.Unpack(t, "../tests/testdata/e3f02f1.tar.gz"), "alone", "raft-1")
		newest := ""
		for index := range c.snapshots {
			newest = writeLegacySnapshot(t, dir, index+1)
		}
		if c.damaged {
			harness.Must(t, os.WriteFile(newest, []byte("damaged"), 0o600))
		}

		fatal := func(err error) { t.Errorf("%s: fatal: %v", what, err) }
		log, err := raftfix.OpenStore(filepath.Join(dir, dbName), fatal)
		harness.Must(t, err)
		if c.deleted > 0 {
			harness.Must(t, log.DeleteRange(1, c.deleted))
		}
		harness.Must(t, log.Close())

		if _, err := ConvertFirst(dir, filepath.Join(harness.Dir(t, "made"), "raft-1"), fatal); !errors.Is(err, c.want) {
			t.Errorf("a directory %s: got %v, want %v", what, err, c.want)
		}
	}
}
