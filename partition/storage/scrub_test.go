package storage_test

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"testing/synctest"

	"github.com/cockroachdb/pebble/v2/sstable"
	"github.com/cockroachdb/pebble/v2/vfs"

	"pipelinedht/partition"
	"pipelinedht/partition/storage"
)

func TestScrubBypassesBlockCache(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		fs := sixReplicas(t, 1)
		s := open(t, fs)
		must(t, s.Scrub(unpaced))
		must(t, readKey(s, 3, 6))
		synctest.Wait()
		flipBitIn(t, fs, valueIn(3, 6))
		blocks, lookups := s.BlockCacheUse()

		must(t, s.Scrub(unpaced))

		if b, l := s.BlockCacheUse(); b != blocks || l != lookups {
			t.Errorf("the scrub has looked for %d blocks in the cache, and added %d", l-lookups, b-blocks)
		}
		if got := repair(t, s); !slices.Equal(got, []storage.SlotRange{{First: 3, Last: 3}}) {
			t.Errorf("the damaged slots are %v, want only 3", got)
		}
	})
}

// A client finds new corruption in a block that the running pass may already have checked. The next pass finds it too.
func TestScrubDoesNotClearCorruptionThatPersists(t *testing.T) {
	for damagedAt := 1; damagedAt <= 5; damagedAt++ {
		synctest.Test(t, func(t *testing.T) {
			fs := sixReplicas(t, 1)
			s := open(t, fs)
			synctest.Wait()

			steps := 0
			pace := func(int) error {
				if steps++; steps == damagedAt {
					flipBitIn(t, fs, valueIn(3, 6))
					_ = readKey(s, 3, 6) // it makes the table suspect
				}
				return nil
			}

			for pass := range 2 {
				must(t, s.Scrub(pace))
				if damaged := repair(t, s); len(damaged) != 1 {
					t.Errorf("after damage at step %d, pass %d leaves the slots %v", damagedAt, pass, damaged)
				}
			}
		})
	}
}

// The store has opened the table before, so only the scrub can notice.
func TestScrubReadsEachKindOfBlock(t *testing.T) {
	for kind, offsetIn := range map[string]func(*sstable.Layout) uint64{
		"index":      func(l *sstable.Layout) uint64 { return l.Index[0].Offset },
		"filter":     func(l *sstable.Layout) uint64 { return l.Filter[0].Offset },
		"properties": func(l *sstable.Layout) uint64 { return l.Properties.Offset },
		"metaindex":  func(l *sstable.Layout) uint64 { return l.MetaIndex.Offset },
		"footer":     func(l *sstable.Layout) uint64 { return l.Footer.Offset },
	} {
		synctest.Test(t, func(t *testing.T) {
			fs := sixReplicas(t, 1)
			table, _ := findValue(t, fs, valueIn(1, 1))
			s := open(t, fs)
			synctest.Wait()
			layout, err := s.TableLayout(fs.PathJoin(dir, table))
			must(t, err)
			fileBuffer(t, fs, table)[offsetIn(layout)+1] ^= 1

			must(t, s.Scrub(unpaced))

			if s.Corruption().Files != 1 {
				t.Errorf("a bad bit in the %s has passed", kind)
			}
		})
	}
}

// Direct I/O is available only on a real file system.
func TestScrubDetectsTruncatedOrMissingSSTableOnRealFileSystem(t *testing.T) {
	for name, damage := range map[string]func(path string) error{
		"short":   func(path string) error { return os.Truncate(path, 5000) },
		"missing": os.Remove,
	} {
		fs := sixReplicas(t, 1)
		o := options(vfs.Default)
		o.Dir = t.TempDir()
		_, err := vfs.Clone(fs, o.FS, dir, o.Dir)
		must(t, err)
		s, err := storage.Open(o)
		must(t, err)
		appendToAll(t, s, 1)

		must(t, s.Scrub(unpaced))
		before := s.Corruption().Files
		table, _ := findValue(t, fs, valueIn(1, 1))
		must(t, damage(filepath.Join(o.Dir, table)))
		must(t, s.Scrub(unpaced))

		if damaged := repair(t, s); before != 0 || len(damaged) != 1 {
			t.Errorf("%s: %d damaged files before, and the slots %v after", name, before, damaged)
		}
		closeStore(t, s)
	}
}

func TestScrubResumesAfterRestartAndRemembersCorruption(t *testing.T) {
	const megabytes, readBeforeRestart = 48, 44 << 20
	fs := vfs.NewMem()
	s := openNoCleanup(t, fs)
	slot := create(t, s, 1, 0)
	for i := range megabytes {
		commit(t, s, func(b *storage.Batch) {
			b.Append(slot, put(1, partition.Seq(i+1), fmt.Sprintf("%02d", i), noise(1<<20, byte(i))), 0)
		})
	}
	must(t, s.CompactAll(t.Context()))
	closeStore(t, s)
	flipBitIn(t, fs, noise(1<<10, 1))

	scrubAWhile := func() error {
		read := 0
		return s.Scrub(func(bytes int) error {
			if read += bytes; read > readBeforeRestart {
				return context.Canceled
			}
			return nil
		})
	}
	s = openNoCleanup(t, fs)
	if err := scrubAWhile(); !errors.Is(err, context.Canceled) || !s.ScrubbedAt().IsZero() {
		t.Fatalf("got %v, and a pass has ended at %v", err, s.ScrubbedAt())
	}
	closeStore(t, s)

	s = open(t, fs)
	must(t, scrubAWhile())
	if damaged := repair(t, s); len(damaged) != 1 || s.ScrubbedAt().IsZero() {
		t.Errorf("the damaged slots are %v, and the pass has ended at %v", damaged, s.ScrubbedAt())
	}
	if scrubAWhile() == nil {
		t.Error("the next pass has not started over")
	}
}

func TestScrubFindsCorruptManifest(t *testing.T) {
	fs := vfs.NewMem()
	s := open(t, fs)
	fileBuffer(t, fs, newestFile(t, fs, "MANIFEST-*"))[20] ^= 1

	must(t, s.Scrub(unpaced))

	expectStoreCorrupt(t, s.Corruption().Err)
}

func TestScrubToleratesConcurrentWritesAndCompactions(t *testing.T) {
	s := open(t, sixReplicas(t, 1))
	round := 0
	for range 3 {
		must(t, s.Scrub(func(int) error {
			round++
			appendToAll(t, s, round)
			if round%3 == 0 && round < 20 {
				return s.CompactAll(t.Context())
			}
			return nil
		}))
	}
	if d := s.Corruption(); d != (storage.Corruption{}) {
		t.Errorf("got %+v", d)
	}
}

func newestFile(t *testing.T, fs vfs.FS, pattern string) string {
	t.Helper()
	return slices.Max(slices.DeleteFunc(listFiles(t, fs), func(name string) bool {
		matches, _ := filepath.Match(pattern, name)
		return !matches
	}))
}
