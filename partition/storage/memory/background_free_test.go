package memory

import (
	"encoding/binary"
	"testing"
	"testing/synctest"
	"time"
)

// fillAndClear fills a new map and deletes all its records. bytes is the arena's size before the delete.
func fillAndClear(t *testing.T, a *Arena, records int) (m *Map, bytes int64) {
	t.Helper()
	m = New(a)
	m.Lock()
	defer m.Unlock()
	for i := range records {
		if err := m.Set(binary.BigEndian.AppendUint32(nil, uint32(i)), nil); err != nil {
			t.Fatal(err)
		}
	}
	bytes = a.Bytes()
	m.DeleteRange(nil, nil)
	return m, bytes
}

func TestDetachedTreeIsFreedInBatches(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a := new(Arena)
		defer a.Close()
		const batches = 10
		m, all := fillAndClear(t, a, batches*freeBatch)
		if !m.Empty() {
			t.Error("there still are keys")
		}
		for i := range int64(batches) {
			synctest.Wait()
			if got, want := a.Bytes(), all-all/batches*(i+1); got != want {
				t.Errorf("after %d batches: %d bytes, want %d", i, got, want)
			}
			time.Sleep(freeInterval)
		}
	})
}

func TestCloseFreesDetachedTreesWithoutPausing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a := new(Arena)
		start := time.Now()
		for range 3 {
			fillAndClear(t, a, 10*freeBatch)
		}
		a.Close()
		if took := time.Since(start); a.Bytes() != 0 || took > freeInterval {
			t.Errorf("%d bytes left after %v", a.Bytes(), took)
		}
	})
}
