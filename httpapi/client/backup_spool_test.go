package client

import (
	"bytes"
	"io"
	"math/rand/v2"
	"os"
	"path/filepath"
	"testing"
)

// fakeDisk holds the spools of one budget, and other files.
type fakeDisk struct {
	size, others int64
	spools       []*spool
}

func (d *fakeDisk) spooled(t *testing.T) (bytes int64) {
	for _, s := range d.spools {
		if s.file == nil {
			continue
		}
		info, err := s.file.Stat()
		if err != nil {
			t.Fatal(err)
		}
		bytes += info.Size()
	}
	return bytes
}

func TestSpoolFilesTogetherUseAtMostFivePercentOfFreeSpace(t *testing.T) {
	const chunk = spoolMemory
	disk := &fakeDisk{size: 5 * chunk * 20} // spools may take a twentieth
	budget := newSpoolBudget(t.TempDir())
	budget.free = func(string) int64 { return disk.size - disk.others - disk.spooled(t) }

	// fill lets three spools grow in turn, and closes them.
	fill := func(afterFirstRound func()) (chunks int64) {
		disk.spools = []*spool{{budget: budget}, {budget: budget}, {budget: budget}}
		for round := range 4 {
			for _, s := range disk.spools {
				if !s.full {
					s.add(make([]byte, chunk))
				}
			}
			if round == 0 {
				afterFirstRound()
			}
		}

		chunks = disk.spooled(t) / chunk
		for _, s := range disk.spools {
			if n, err := io.Copy(io.Discard, s.reader()); n != s.size || err != nil {
				t.Errorf("a spool returns %d of its %d bytes, %v", n, s.size, err)
			}
			s.close()
		}
		return chunks
	}

	if got := fill(func() {}); got != 5 {
		t.Errorf("the spools have %d chunks, want 5", got)
	}
	if got := fill(func() { disk.others = disk.size / 5 }); got != 4 {
		t.Errorf("after others have taken a fifth of the disk, new spools have %d chunks, want 4", got)
	}
}

// addRandom adds pieces of the given sizes, and returns all their bytes.
func addRandom(s *spool, sizes ...int) (added []byte) {
	random := rand.NewChaCha8([32]byte{byte(s.size)})
	for _, size := range sizes {
		piece := make([]byte, size)
		_, _ = random.Read(piece)
		s.add(piece)
		added = append(added, piece...)
	}
	return added
}

func expectSpooled(t *testing.T, s *spool, want []byte) {
	t.Helper()
	if got, err := io.ReadAll(s.reader()); err != nil || !bytes.Equal(got, want) {
		t.Errorf("the spool returns %d bytes, which are not the %d that were added: %v", len(got), len(want), err)
	}
}

func newRoomySpool(t *testing.T) *spool {
	s := &spool{budget: &spoolBudget{dir: t.TempDir(), free: func(string) int64 { return 1 << 40 }}}
	t.Cleanup(s.close)
	return s
}

func TestSpoolMemoryDoesNotGrow(t *testing.T) {
	s := newRoomySpool(t)
	added := addRandom(s, 100, spoolMemory-101, 1, 0, 3*spoolMemory, 64<<10, 7)
	expectSpooled(t, s, added)
	if cap(s.tail) > spoolMemory {
		t.Errorf("the spool has %d bytes of memory, want at most %d", cap(s.tail), spoolMemory)
	}
}

// A sync.Pool may drop any buffer, and under the race detector it drops one in four, so one reuse is all that is certain.
func TestSpoolsReuseTheirBuffers(t *testing.T) {
	s := newRoomySpool(t)
	seen := map[*byte]bool{} // keeps the buffers alive, so that no new one gets the address of an old one
	for range 50 {
		s.add([]byte("line"))
		address := &s.tail[0]
		if seen[address] {
			return
		}
		seen[address] = true
		s.close()
	}
	t.Errorf("each of %d spools has got a new buffer", len(seen))
}

func TestClosingSpoolTwiceDoesNotMakeNewSpoolsShareBuffer(t *testing.T) {
	closed := newRoomySpool(t)
	addRandom(closed, 10)
	closed.close()
	closed.close()
	first, second := newRoomySpool(t), newRoomySpool(t)
	added := addRandom(first, 10)
	second.add(make([]byte, 10))
	expectSpooled(t, first, added)
}

func TestSpoolLosesNothingIfItsFileFails(t *testing.T) {
	s := newRoomySpool(t)
	added := addRandom(s, spoolMemory+5, 100)
	readOnly := filepath.Join(t.TempDir(), "copy")
	if err := os.WriteFile(readOnly, added[:spoolMemory+5], 0o600); err != nil {
		t.Fatal(err)
	}
	s.file.Close()
	var err error
	if s.file, err = os.Open(readOnly); err != nil {
		t.Fatal(err)
	}
	added = append(added, addRandom(s, spoolMemory, 9)...)
	if !s.full {
		t.Error("the spool is not full")
	}
	expectSpooled(t, s, added)
}

func TestSpoolFilesAreCappedAt4GiBEvenOnLargeDisk(t *testing.T) {
	budget := newSpoolBudget("")
	budget.free = func(string) int64 { return 1 << 50 }
	const maxSpooled = 4 << 30
	if !budget.reserve(maxSpooled) || budget.reserve(1) {
		t.Errorf("the budget has %d bytes in use, want %d", budget.used, int64(maxSpooled))
	}
}
