package raftfix

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"os"

	"golang.org/x/sys/unix"
)

// comparedBytes is the size of one read.
const comparedBytes = 256 << 10

// verifyDisk returns ErrDamaged if the disk has other bytes than the page cache, which is all that bbolt sees. Where it
// cannot tell, as on a file system without direct I/O, it returns nil.
//
// To evict the pages would be simpler, but Raft would then read the damage. After a bad meta page, bbolt would silently
// go back by one transaction.
func (s *Store) verifyDisk() error {
	disk, err := os.OpenFile(s.path, os.O_RDONLY|unix.O_DIRECT, 0)
	if err != nil {
		return nil
	}
	defer disk.Close()

	cache, err := os.Open(s.path)
	if err != nil {
		return nil
	}
	defer cache.Close()

	if err := s.compareFile(disk, cache); errors.Is(err, ErrDamaged) {
		return err
	}
	return nil
}

// compareFile returns io.EOF if it finds no difference.
func (s *Store) compareFile(disk, cache io.ReaderAt) error {
	// A mapping has the alignment that direct I/O needs.
	buf, err := unix.Mmap(-1, 0, 2*comparedBytes, unix.PROT_READ|unix.PROT_WRITE, unix.MAP_ANON|unix.MAP_PRIVATE)
	if err != nil {
		return err
	}
	defer unix.Munmap(buf)

	for offset := int64(0); err == nil; offset += comparedBytes {
		err = compareAt(disk, cache, offset, buf)
		if errors.Is(err, ErrDamaged) { // a write may have come between the two reads
			s.writeLock <- struct{}{}
			err = compareAt(disk, cache, offset, buf)
			<-s.writeLock
		}
	}
	return err
}

func compareAt(disk, cache io.ReaderAt, offset int64, buf []byte) error {
	stored, cached := buf[:comparedBytes], buf[comparedBytes:]
	n, diskErr := disk.ReadAt(stored, offset)
	isBadSector := errors.Is(diskErr, unix.EIO) || errors.Is(diskErr, unix.ENODATA) || errors.Is(diskErr, unix.EILSEQ)
	if isBadSector {
		return fmt.Errorf("%w (%w)", ErrDamaged, diskErr)
	}

	if _, err := cache.ReadAt(cached[:n], offset); err != nil {
		return err
	}
	if !bytes.Equal(stored[:n], cached[:n]) {
		return fmt.Errorf("%w (the disk has other bytes than were written, after offset %d)", ErrDamaged, offset)
	}
	return diskErr
}
