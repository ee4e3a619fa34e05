package client

import (
	"errors"
	"fmt"
	"path/filepath"
	"strings"
	"testing"

	"pipelinedht/partition"
)

// fillKeySet generates count keys of 1 kB, and adds every second key to s, grouped by partition as in a backup. It
// returns all the keys, sorted.
func fillKeySet(s *keySet, count int) (keys []string, err error) {
	for i := range count {
		keys = append(keys, fmt.Sprintf("%06d%s", i, strings.Repeat("k", 1000+i%3)))
	}
	for p := len(s.runs) - 1; p >= 0; p-- {
		for i := 1; i < count && err == nil; i += 2 {
			if int(partition.Of([]byte(keys[i]), len(s.runs))) == p {
				err = s.add(keys[i])
			}
		}
	}
	return keys, errors.Join(err, s.finish())
}

func TestKeySetFindsExactlyItsKeysInBoundedMemory(t *testing.T) {
	for _, count := range []int{1, 9, 13_000} {
		s := newKeySet(7)
		defer s.close()
		keys, err := fillKeySet(s, count)
		if err != nil || cap(s.tail) > 2*spoolMemory {
			t.Fatalf("%d keys take %d bytes of memory: %v", count, cap(s.tail), err)
		}
		for i, key := range keys {
			if i%5 == 4 {
				continue // the cluster lacks it
			}
			if found, err := s.contains(key); err != nil || found != (i%2 == 1) {
				t.Fatalf("key %d of %d: got %t, %v", i, count, found, err)
			}
		}
	}
}

func TestKeySetNeedsTemporarySpaceOnlyIfItIsLarge(t *testing.T) {
	t.Setenv("TMPDIR", filepath.Join(t.TempDir(), "missing"))
	if _, err := fillKeySet(newKeySet(1), 100); err != nil {
		t.Error(err)
	}
	if _, err := fillKeySet(newKeySet(1), 5000); err == nil || !strings.Contains(err.Error(), "TMPDIR") {
		t.Errorf("got %v, want advice on TMPDIR", err)
	}
}

func TestKeySetRejectsInterleavedPartitions(t *testing.T) {
	s := newKeySet(2)
	var err error
	for i := 0; i < 100 && err == nil; i++ {
		err = s.add(fmt.Sprintf("%02d", i))
	}
	if !errors.Is(err, ErrDamaged) {
		t.Errorf("got %v", err)
	}
}
