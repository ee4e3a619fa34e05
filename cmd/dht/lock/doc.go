// Package lock is dht lock. waiter.go acquires the lock, supervise_* run the command under it, and job_unix.go finds and
// stops the command's processes.
package lock
