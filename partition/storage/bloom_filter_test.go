package storage_test

import "testing"

// The test writes two tables above the last level. Each has a filter of 25 kB, if the budget allows it.
func TestBloomFiltersAreLimitedByCacheSize(t *testing.T) {
	const keys, gets = 20_000, 200
	write := func(cache int64) *measuredStore {
		m := newMeasured(t)
		m.options.CacheBytes = cache
		m.settle()
		for range 2 {
			m.load("a/", keys, 1)
			if err := m.Flush(); err != nil {
				t.Fatal(err)
			}
			m.Usage(0) // as the node does every few seconds
		}
		return m
	}

	m := write(100 << 10)
	m.options.Memory, m.options.CacheBytes = 16<<10, 0
	m.restart()
	m.fs.BytesRead.Store(0)
	m.getAtRandom(keys, gets)
	if read := m.fs.BytesRead.Load() / gets; read > 12<<10 {
		t.Errorf("with a small cache a Get reads %d bytes", read)
	}

	m = write(1 << 20)
	m.restart()
	m.fs.Reads.Store(0)
	for i := range gets {
		_, found, closer, err := m.Get(m.slots[i%len(m.slots)], append(nthKey("a/", i*keys/gets), '-'), 0)
		if closer.Close(); found || err != nil {
			t.Fatal(found, err)
		}
	}
	if reads := m.fs.Reads.Load(); reads > gets/2 {
		t.Errorf("with a large cache %d Gets of missing keys read %d times", gets, reads)
	}
}
