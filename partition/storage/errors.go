package storage

import (
	"errors"
	"fmt"
)

// Errors of this package. They are wrapped with the directory, or the slot and key, that they concern.
var (
	// ErrLocked is returned by Open if another process, or another Store in this process, has the directory open.
	ErrLocked = errors.New("another dht serve runs on this directory: stop it, or choose another directory")
	// ErrNewerFormat is returned by Open if a newer release wrote the store. Nothing was changed.
	ErrNewerFormat = errors.New("written by a newer version of this program: run that version, or choose another directory")
	// ErrNotDirectory is returned by Open if the path, or a part of it, is a file.
	ErrNotDirectory = errors.New("the path, or a part of it, is a file instead of a directory: move the file away, or choose another directory")
	// ErrNotStore is returned by Open if another program created the database.
	ErrNotStore = errors.New("the database in this directory was not made by this program: choose another directory")
	// ErrUnfinished is returned by Open if the machine crashed during the very first Open. Nothing was ever stored.
	ErrUnfinished = errors.New("the first start in this directory was interrupted before anything was stored: " +
		"move the data directory aside and start again")
	// ErrCorrupt is returned by any read whose data fail their checksum or cannot be decoded. Replace the replica from
	// another node.
	ErrCorrupt = errors.New("stored data is corrupt")
	// ErrStoreCorrupt is an ErrCorrupt that makes the whole store unusable, so that no other node can repair it.
	ErrStoreCorrupt = fmt.Errorf("%w", ErrCorrupt)
	// ErrFailed is returned by every call once a write has failed. It is unknown which of the last batches are durable.
	// Restart the process.
	ErrFailed = errors.New("the store has failed, and cannot be used: restart the node")
	// ErrExists is returned by Create and MoveReplicas if the generation already has a replica of the partition.
	ErrExists = errors.New("the generation has a replica of that partition already")
	// ErrNoReplica means that no replica exists in the given slot, or for the given generation and partition.
	ErrNoReplica = errors.New("no such replica")
	// ErrIncomplete is returned by MoveReplicas, which can keep only complete replicas.
	ErrIncomplete = errors.New("the replica is incomplete")
	// ErrNoIndex is returned by IndexedKeys if the key index is absent, unfinished or corrupt. Read the replicas
	// instead.
	ErrNoIndex = errors.New("the key index is not usable")
	// ErrLogMismatch is returned by Commit if a change is malformed or does not fit the replica's log, as with a gap in
	// the sequences. Nothing was written.
	ErrLogMismatch = errors.New("does not match the replica's log")
)

// corruptStoreError returns an ErrStoreCorrupt.
func corruptStoreError(format string, args ...any) error {
	return fmt.Errorf("%w: %w", ErrStoreCorrupt, fmt.Errorf(format, args...))
}

// readError adds the slot and key to an error, and translates Pebble's corruption errors to ErrCorrupt.
func readError(s Slot, key []byte, err error) error {
	cause, corrupt := asCorruption(err)
	switch {
	case corrupt && s == nodeSlot:
		return corruptStoreError("key %q: %w", key, cause) // without the catalog no replica can be found
	case corrupt:
		err = fmt.Errorf("%w: %w", ErrCorrupt, cause)
	}
	return fmt.Errorf("slot %d, key %q: %w", s, key, err)
}
