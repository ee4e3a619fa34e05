package importfile

import (
	"bytes"
	"os"
	"path/filepath"
	"slices"
	"testing"
)

func TestSpoolReturnsALongRowAndLeavesNoFile(t *testing.T) {
	row := bytes.Repeat([]byte("1234567"), maxRowBytes/6)
	folder := t.TempDir()
	for _, temporary := range []string{folder, filepath.Join(folder, "missing")} {
		t.Setenv("TMPDIR", temporary)
		var s spool
		for chunk := range slices.Chunk(row, 1<<20) {
			if err := s.add(chunk); err != nil {
				t.Fatal(err)
			}
		}
		if !bytes.Equal(must(s.bytes()), row) {
			t.Errorf("in %s: the row has changed", temporary)
		}
		s.reset()
	}
	left := must(os.ReadDir(folder))
	if len(left) > 0 {
		t.Errorf("files are left: %v", left)
	}
}
