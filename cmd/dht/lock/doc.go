// Package lock is dht lock. waiter.go acquires the lock, and supervise_* and process_tree_* run the command under it.
package lock
