package importfile

import (
	"fmt"
	"os"
	"testing"

	"pgregory.net/rapid"
)

func TestDuplicateCountIsExactWhenKeysSpillToDisk(t *testing.T) {
	dir := t.TempDir()
	t.Setenv("TMPDIR", dir)
	rapid.Check(t, func(t *rapid.T) {
		d := NewDuplicates()
		defer d.Close()
		d.runLength = rapid.IntRange(1, 8).Draw(t, "run length")
		keys, distinct := rapid.SliceOf(rapid.IntRange(0, 20)).Draw(t, "keys"), make(map[int]bool)
		for _, key := range keys {
			if d.Add(fmt.Sprint(key)) && !distinct[key] {
				t.Fatalf("%d is new", key)
			}
			distinct[key] = true
		}
		if got, err := d.Count(); got != len(keys)-len(distinct) || err != nil {
			t.Fatalf("got %d, %v, want %d", got, err, len(keys)-len(distinct))
		}
	})
	if left := must(os.ReadDir(dir)); len(left) > 0 {
		t.Errorf("files are left: %v", left)
	}
}

func TestDuplicateCountIsLowerBoundWithoutTemporaryFile(t *testing.T) {
	t.Setenv("TMPDIR", t.TempDir()+"/missing")
	d := NewDuplicates()
	defer d.Close()
	d.runLength = 2
	for _, key := range "aabcca" {
		d.Add(string(key))
	}
	if got, err := d.Count(); got != 2 || err == nil {
		t.Errorf("got %d, %v, want 2 and an error", got, err)
	}
}
