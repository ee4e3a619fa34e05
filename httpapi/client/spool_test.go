package client

import (
	"io"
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

func TestSpoolsShareASmallPartOfTheFreeSpace(t *testing.T) {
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

func TestSpoolsAreLimitedOnALargeDisk(t *testing.T) {
	budget := newSpoolBudget("")
	budget.free = func(string) int64 { return 1 << 50 }
	const maxSpooled = 4 << 30
	if !budget.reserve(maxSpooled) || budget.reserve(1) {
		t.Errorf("the budget has %d bytes in use, want %d", budget.used, int64(maxSpooled))
	}
}
