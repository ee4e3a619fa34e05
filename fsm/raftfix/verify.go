package raftfix

import (
	"cmp"
	"errors"

	"github.com/hashicorp/raft"
	raftboltdb "github.com/hashicorp/raft-boltdb/v2"
	"go.etcd.io/bbolt"
)

// Verify reads all values and entries of a file, which Raft itself may not do until the next start. It returns ErrDamaged
// or nil. Unlike Raft's reads it is never fatal, so any goroutine may call it, also after Close.
func (s *Store) Verify() error {
	file, ok := s.inner.(*raftboltdb.BoltStore)
	if !ok {
		return nil
	}

	err := catchPanic(func() error { return cmp.Or(s.verifyDisk(), databaseOf(file).View(verifyValues), s.verifyEntries()) })
	if !errors.Is(err, ErrDamaged) {
		return nil
	}
	return err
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
