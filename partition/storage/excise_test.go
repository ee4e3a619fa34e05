package storage_test

import (
	"bytes"
	"errors"
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"pipelinedht/partition"
	"pipelinedht/partition/storage"
	"pipelinedht/tests/soak"
)

// The replicas of sixReplicas have the partitions 0 to 5, in the slots 1 to 6.
const fixtureReplicas, keysPerReplica = 6, 12

// noise returns incompressible bytes, which can be found in a table.
func noise(length int, seed ...byte) string {
	var key [32]byte
	copy(key[:], seed)
	buf := make([]byte, length)
	rand.NewChaCha8(key).Read(buf)
	return string(buf)
}

func valueIn(slot storage.Slot, seq int) string { return noise(1500, byte(slot), byte(seq)) }

func keyIn(slot storage.Slot, seq int) string {
	return fmt.Sprintf("%d/%02d/%s", slot, seq, valueIn(0, seq)[:100])
}

// appendToAll writes a round of new keys to each of six replicas.
func appendToAll(t *testing.T, s *storage.Store, round int) {
	commit(t, s, func(b *storage.Batch) {
		for slot := storage.Slot(1); slot <= fixtureReplicas; slot++ {
			for seq := round*keysPerReplica + 1; seq <= (round+1)*keysPerReplica; seq++ {
				b.Append(slot, put(1, partition.Seq(seq), keyIn(slot, seq), valueIn(slot, seq)), 0)
			}
		}
	})
}

// sixReplicas returns a stopped store with a key index, and a table of level 0 for each round of writes.
func sixReplicas(t *testing.T, rounds int) *vfs.MemFS {
	fs := vfs.NewMem()
	s := openNoCleanup(t, fs)
	for p := range partition.ID(fixtureReplicas) {
		create(t, s, 1, p)
	}
	must(t, s.CreateIndex(1))
	must(t, s.CompactAll(t.Context()))

	for round := range rounds {
		appendToAll(t, s, round)
		must(t, s.Flush())
	}
	closeStore(t, s)
	return fs
}

// findValue returns the table that has a value, and its bytes from within that value on.
func findValue(t *testing.T, fs *vfs.MemFS, value string) (name string, rest []byte) {
	t.Helper()
	for _, name := range listFiles(t, fs) {
		if !strings.HasSuffix(name, ".sst") {
			continue
		}
		content := fileBuffer(t, fs, name)
		if at := bytes.Index(content, []byte(value[100:120])); at >= 0 {
			return name, content[at:]
		}
	}
	t.Fatal("no table has the value")
	return "", nil
}

func flipBitIn(t *testing.T, fs *vfs.MemFS, value string) {
	t.Helper()
	_, rest := findValue(t, fs, value)
	rest[0] ^= 1
}

func unpaced(int) error { return nil }

func repair(t *testing.T, s *storage.Store) []storage.SlotRange {
	t.Helper()
	damaged, err := s.Repair(t.Context())
	must(t, err)
	return damaged
}

func dropSlot(t *testing.T, s *storage.Store, slot storage.Slot) {
	t.Helper()
	_, err := s.Replicas(1) // as a node does at its start, so that a damaged log is no obstacle
	must(t, err)
	commit(t, s, func(b *storage.Batch) { b.Drop(1, partition.ID(slot-1), slot) })
}

func readKey(s *storage.Store, slot storage.Slot, seq int) error {
	rec, found, closer, err := s.Get(slot, []byte(keyIn(slot, seq)), math.MaxInt)
	defer closer.Close()
	if err == nil && string(rec.Value) != valueIn(slot, seq) {
		return fmt.Errorf("key %d of slot %d is wrong; found: %t", seq, slot, found)
	}
	return err
}

// The bit may be in a record, a log, the key index, a block that two replicas share, or the table's metadata.
func TestRepairRemovesCorruptTableAndNoOtherKey(t *testing.T) {
	pristine := sixReplicas(t, 2)
	table, _ := findValue(t, pristine, valueIn(1, 1))
	size := len(fileBuffer(t, pristine, table))
	rng := rand.New(rand.NewPCG(soak.Seed(t), 0))

	for fromEnd := 1; fromEnd <= size; fromEnd += 1 + rng.IntN(min(fromEnd, soak.Size(8000, 1000))) {
		synctest.Test(t, func(t *testing.T) {
			fs := cloneDir(t, pristine)
			fileBuffer(t, fs, table)[size-fromEnd] ^= 1 << rng.IntN(8)
			t.Logf("the bit is %d bytes before the end", fromEnd)
			checkRepair(t, fs, table)
		})
	}
}

func checkRepair(t *testing.T, fs *vfs.MemFS, table string) {
	s := open(t, fs)
	must(t, s.Scrub(unpaced))
	damaged := repair(t, s)
	if d := s.Corruption(); len(damaged) != 1 || d.Files != 1 || d.Err != nil {
		t.Fatalf("got the slots %v, and %+v", damaged, d)
	}

	for slot := damaged[0].First; slot <= min(damaged[0].Last, fixtureReplicas); slot++ {
		if len(repair(t, s)) == 0 {
			t.Fatalf("slot %d was cut out while it was in use", slot)
		}
		dropSlot(t, s, slot)
	}
	if s.Index().IsCorrupt {
		must(t, s.DropIndex(t.Context()))
	}

	for range 2 {
		repair(t, s)
		must(t, s.Reclaim(t.Context(), false))
		time.Sleep(2 * time.Second)
	}
	if slices.Contains(listFiles(t, fs), table) {
		t.Errorf("the table is still there after the repair of %v", damaged)
	}

	replicas, err := s.Replicas(1)
	must(t, err)
	for _, r := range replicas {
		for seq := 1; seq <= 2*keysPerReplica; seq++ {
			must(t, readKey(s, r.Slot, seq))
		}
	}
}

func TestOpenViewFailsAfterRepairRemovesItsReplica(t *testing.T) {
	fs := sixReplicas(t, 1)
	flipBitIn(t, fs, valueIn(3, 6))
	s := open(t, fs)
	excised, other := s.View(3), s.View(4)
	defer excised.Close()
	defer other.Close()
	want := dumpReplica(t, other, 4)

	must(t, s.Scrub(unpaced))
	dropSlot(t, s, 3)
	dropSlot(t, s, 4)
	if damaged := repair(t, s); len(damaged) > 0 {
		t.Fatalf("%v are still damaged", damaged)
	}

	_, _, _, getErr := excised.Get(3, []byte(keyIn(3, 1)), math.MaxInt)
	scanErr := excised.Keys(3, nil, func([]byte, partition.Record) bool { return true })
	if !errors.Is(getErr, storage.ErrCorrupt) || !errors.Is(scanErr, storage.ErrCorrupt) {
		t.Errorf("got %v and %v, want %v", getErr, scanErr, storage.ErrCorrupt)
	}
	if dumpReplica(t, other, 4) != want {
		t.Error("the view of another replica has changed")
	}
}

// Pebble would drop all keys of a table beyond a block that the excise cannot read.
func TestRemovingCorruptRangeLosesNoKeysIfNeighborIsAlsoCorrupt(t *testing.T) {
	for _, isKnown := range []bool{true, false} {
		fs := sixReplicas(t, 2)
		s := openNoCleanup(t, fs)
		dropSlot(t, s, 3)
		closeStore(t, s)

		flipBitIn(t, fs, valueIn(3, 6))
		s = openNoCleanup(t, fs)
		must(t, s.Scrub(unpaced))
		flipBitIn(t, fs, valueIn(2, 2*keysPerReplica)) // the last key before slot 3, in the other table
		if isKnown {
			must(t, s.Scrub(unpaced))
		}

		if _, err := s.Repair(t.Context()); (err == nil) != isKnown {
			t.Errorf("the second damage is known: %t; got %v", isKnown, err)
		}
		s.Close()
		must(t, readKey(open(t, fs), 1, keysPerReplica+1))
	}
}

func TestCorruptionThatBlocksCompactionIsReportedBeforeWritesStall(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		fs := sixReplicas(t, 1)
		flipBitIn(t, fs, valueIn(3, 6))
		s := open(t, fs)
		for round := 1; !s.Corruption().BlocksWrites; round++ {
			if s.CompactionDebt() > 0.9 || round > 50 {
				t.Fatalf("no warning after %d flushes", round)
			}
			appendToAll(t, s, round)
			must(t, s.Flush())
			synctest.Wait()
		}

		time.Sleep(5 * time.Second)
		if failed := s.FailedCompactions(); failed > 6 {
			t.Errorf("%d compactions have failed in 5 s", failed)
		}

		dropSlot(t, s, 3)
		repair(t, s)
		time.Sleep(2 * time.Second)
		if d := s.Corruption(); d.Err != nil || s.CompactionDebt() > 0.5 {
			t.Errorf("after the repair: %+v, and a debt of %.2f", d, s.CompactionDebt())
		}
	})
}

func TestCorruptNodeMetadataIsNotRepairable(t *testing.T) {
	fs := vfs.NewMem()
	s := open(t, fs)
	must(t, s.SetMeta(map[string][]byte{"a": []byte(noise(5000, 1)), "b": []byte(noise(5000, 2))}))
	must(t, s.Flush())
	flipBitIn(t, fs, noise(5000, 2))

	must(t, s.Scrub(unpaced))
	repair(t, s)

	expectStoreCorrupt(t, s.Corruption().Err)
	if _, found, err := s.Meta("a"); !found {
		t.Errorf("an intact record is gone: %v", err)
	}
}

func expectStoreCorrupt(t *testing.T, err error) {
	t.Helper()
	if !errors.Is(err, storage.ErrCorrupt) || !errors.Is(err, storage.ErrStoreCorrupt) {
		t.Fatalf("got %v, want storage.ErrStoreCorrupt", err)
	}
}
