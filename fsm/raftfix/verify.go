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

// Verify checks all pages, values and entries of the store's file, which Raft might not read until the next start. It
// returns ErrCorrupt or nil. Unlike Raft's reads it is never fatal, so any goroutine may call it, even after Close.
func (s *Store) Verify() error {
	file, ok := s.inner.(*raftboltdb.BoltStore)
	if !ok {
		return nil
	}

	db := databaseOf(file)
	err := s.inspect(func() error {
		if err := db.View(verifyPages); err != nil {
			return err // it is unsafe to let bbolt traverse corrupt pages
		}
		return cmp.Or(db.View(verifyValues), s.verifyEntries())
	})
	if !errors.Is(err, ErrCorrupt) {
		return nil
	}
	return err
}

// verifyClosedFile checks the pages of a file that is not open yet, if it exists. It opens the file read-only with
// bbolt, because raft-boltdb commits a transaction when it opens a file.
func verifyClosedFile(path string) error {
	if info, err := os.Stat(path); err != nil || info.Size() == 0 {
		return nil
	}

	db, err := bbolt.Open(path, 0, &bbolt.Options{ReadOnly: true, Timeout: lockTimeout})
	if _, isSystemError := errors.AsType[syscall.Errno](err); isSystemError || errors.Is(err, bolterrors.ErrTimeout) {
		return err
	}
	if err != nil { // any other error from a read-only open means corrupt content
		return fmt.Errorf("%w (%w)", ErrCorrupt, err)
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

// verifyEntries checks the log entries, newest first. It stops early at an entry that Raft has just deleted.
func (s *Store) verifyEntries() error {
	first, last, err := s.indexRange()
	for index := last; err == nil && index >= max(first, 1); index-- {
		err = s.readEntry(index, new(raft.Log))
	}
	return err
}
