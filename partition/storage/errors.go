package storage

import (
	"errors"
	"fmt"
)

// Errors of this package. They come wrapped with the directory, or the slot and key, that they are about.
var (
	// ErrLocked is returned by Open if another process, or another Store of this one, has the directory open.
	ErrLocked = errors.New("another dht serve runs on this directory: stop it, or choose another directory")
	// ErrNewerFormat is returned by Open if a newer version of the program wrote the store. Nothing was
	// changed.
	ErrNewerFormat = errors.New("written by a newer version of this program: run that version, or choose another directory")
	// ErrNotDirectory is returned by Open if the path, or a part of it, is a file.
	ErrNotDirectory = errors.New("a file stands where the directory should be: move it away, or choose another directory")
	// ErrNotStore is returned by Open if another program made the database there.
	ErrNotStore = errors.New("the database in this directory was not made by this program: choose another directory")
	// ErrUnfinished is returned by Open if the machine went down within the very first Open, so nothing was
	// ever stored.
	ErrUnfinished = errors.New("the first start in this directory was cut short, before anything was stored: empty it and start again")
	// ErrCorrupt is returned by everything that reads. The stored data fail their checksum or make no sense.
	// Replace the copy by another node's.
	ErrCorrupt = errors.New("stored data are damaged")
	// ErrFailed is returned by every call once a write has failed. It is not known how much of the last
	// batches is durable. End the process and start again.
	ErrFailed = errors.New("store has failed and is closed to all use: restart the node")
	// ErrExists is returned by Create and MoveReplicas if the generation has a replica of that partition already.
	ErrExists = errors.New("the generation has a replica of that partition already")
	// ErrNoReplica means that the slot has no copy, or the generation has no copy of that partition.
	ErrNoReplica = errors.New("no such replica")
	// ErrIncomplete is returned by MoveReplicas, because an incomplete copy cannot be kept.
	ErrIncomplete = errors.New("the replica is incomplete")
	// ErrLogMismatch is returned by Commit if an entry does not follow on what the copy has. Nothing was written.
	ErrLogMismatch = errors.New("does not follow on the replica's log")
)

// remedy is the advice for damage that makes the whole store unusable.
const remedy = "start the node under its name with an empty directory; if other nodes have its data, let it join them, " +
	"else restore a backup (dht restore)"

// corruptStoreError returns an ErrCorrupt that says what to do about the whole store.
func corruptStoreError(format string, args ...any) error {
	return fmt.Errorf("%w: %w; %s", ErrCorrupt, fmt.Errorf(format, args...), remedy)
}

// readError says where reading failed.
func readError(s Slot, key []byte, err error) error {
	cause, corrupt := asCorruption(err)
	switch {
	case corrupt && s == nodeSlot:
		return corruptStoreError("key %q: %w", key, cause) // without its directory no copy is found
	case corrupt:
		err = fmt.Errorf("%w: %w", ErrCorrupt, cause)
	}
	return fmt.Errorf("slot %d, key %q: %w", s, key, err)
}
