package raftfix

import (
	"bytes"
	"errors"
	"io"
	"syscall"
	"testing"
)

type readAtFunc func(p []byte, offset int64) (int, error)

func (f readAtFunc) ReadAt(p []byte, offset int64) (int, error) { return f(p, offset) }

func TestVerifyFindsDamageThatThePageCacheHides(t *testing.T) {
	const size = comparedBytes + 4096
	whole := bytes.NewReader(make([]byte, size))
	flipped := bytes.NewReader(append(make([]byte, size-1), 1))
	s := NewMemoryStore(nil)

	failWith := func(err error) readAtFunc {
		return func([]byte, int64) (int, error) { return 0, err }
	}
	changeUnlessLocked := func(p []byte, offset int64) (int, error) {
		if len(s.writeLock) == 0 {
			return flipped.ReadAt(p, offset)
		}
		return whole.ReadAt(p, offset)
	}

	for name, c := range map[string]struct {
		disk readAtFunc
		want error
	}{
		"whole":             {whole.ReadAt, io.EOF},
		"a flipped bit":     {flipped.ReadAt, ErrDamaged},
		"a bad sector":      {failWith(syscall.ENODATA), ErrDamaged},
		"no direct I/O":     {failWith(syscall.EINVAL), syscall.EINVAL},
		"concurrent writes": {changeUnlessLocked, io.EOF},
	} {
		if err := s.compareFile(c.disk, whole); !errors.Is(err, c.want) {
			t.Errorf("%s: got %v, want %v", name, err, c.want)
		}
	}
}
