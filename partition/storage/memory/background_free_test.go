package memory

import (
	"encoding/binary"
	"testing"
	"testing/synctest"
	"time"
)

// emptied returns a map that had so many records.
func emptied(t *testing.T, a *Arena, records int) (m *Map, bytes int64) {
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

func TestTheRecordsOfALargeMapAreFreedLittleByLittle(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a := new(Arena)
		defer a.Close()
		const pauses = 10
		m, all := emptied(t, a, pauses*freeBatch)
		if !m.Empty() {
			t.Error("there still are keys")
		}
		for i := range int64(pauses) {
			synctest.Wait()
			if got, want := a.Bytes(), all-all/pauses*(i+1); got != want {
				t.Errorf("after %d pauses: %d bytes, want %d", i, got, want)
			}
			time.Sleep(freeInterval)
		}
	})
}

func TestAClosedArenaFreesAllAtOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a := new(Arena)
		began := time.Now()
		for range 3 {
			emptied(t, a, 10*freeBatch)
		}
		a.Close()
		if took := time.Since(began); a.Bytes() != 0 || took > freeInterval {
			t.Errorf("%d bytes left after %v", a.Bytes(), took)
		}
	})
}
