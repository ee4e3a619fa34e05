package raftfix

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"syscall"

	"github.com/hashicorp/raft"
	raftboltdb "github.com/hashicorp/raft-boltdb/v2"
	"go.etcd.io/bbolt"
	bolterrors "go.etcd.io/bbolt/errors"
)

// Verify reads all values and entries of a file, which Raft itself may not do until the next start. It returns ErrDamaged
// or nil. Unlike Raft's reads it is never fatal, so any goroutine may call it, also after Close.
func (s *Store) Verify() error {
	file, ok := s.inner.(*raftboltdb.BoltStore)
	if !ok {
		return nil
	}

	db := databaseOf(file)
	err := catchPanic(func() error {
		if err := db.View(verifyPages); err != nil {
			return err // bbolt must not follow such pages
		}
		return cmp.Or(db.View(verifyValues), s.verifyEntries())
	})
	if !errors.Is(err, ErrDamaged) {
		return nil
	}
	return err
}

// verifyClosedFile is verifyPages for a file that may not exist yet. It only reads, because raft-boltdb commits as it opens
// a file.
func verifyClosedFile(path string) error {
	if info, err := os.Stat(path); err != nil || info.Size() == 0 {
		return nil
	}

	db, err := bbolt.Open(path, 0, &bbolt.Options{ReadOnly: true, Timeout: lockTimeout})
	if _, isSystemError := errors.AsType[syscall.Errno](err); isSystemError || errors.Is(err, bolterrors.ErrTimeout) {
		return err
	}
	if err != nil { // any other error of a reader is about what the file contains
		return fmt.Errorf("%w (%w)", ErrDamaged, err)
	}
	defer db.Close()

	return cmp.Or(db.View(verifyIsNewest), db.View(verifyPages))
}

func verifyValues(tx *bbolt.Tx) error {
	return tx.Bucket(valuesBucket).ForEach(func(key, stored []byte) error {
		_, err := verifyValue(key, stored)
		return err
	})
}

// verifyEntries ends early at an entry that Raft has just deleted.
func (s *Store) verifyEntries() error {
	first, last, err := s.indexRange()
	for index := last; err == nil && index >= max(first, 1); index-- {
		err = s.readEntry(index, new(raft.Log))
	}
	return err
}
