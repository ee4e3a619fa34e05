package raftfix

import (
	"reflect"

	raftboltdb "github.com/hashicorp/raft-boltdb/v2"
	"go.etcd.io/bbolt"
)

// The buckets in which raft-boltdb keeps the values of its StableStore, and the log.
var valuesBucket, entriesBucket = []byte("conf"), []byte("logs")

type pair struct{ key, value []byte }

// databaseOf returns a store's bbolt database. raft-boltdb does not expose it, and the file cannot be opened twice, so
// this reads the private field by reflection. If an upgrade changes the field, every write of a value panics, which the
// tests catch.
func databaseOf(store *raftboltdb.BoltStore) *bbolt.DB {
	field := reflect.ValueOf(store).Elem().FieldByName("conn")
	return reflect.NewAt(field.Type().Elem(), field.UnsafePointer()).Interface().(*bbolt.DB)
}

// setAtomically stores several values in one transaction, for which raft-boltdb has no method.
func setAtomically(store *raftboltdb.BoltStore, pairs []pair) error {
	return databaseOf(store).Update(func(tx *bbolt.Tx) error {
		for _, p := range pairs {
			if err := tx.Bucket(valuesBucket).Put(p.key, p.value); err != nil {
				return err
			}
		}
		return nil
	})
}
