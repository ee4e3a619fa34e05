package storage

import "time"

// A read error is damage only if it lasts. Shared storage can fail the reads of all nodes for a moment, and they would
// then give up every replica at once. So a failed read is repeated below Pebble, where it merely looks slow.

const (
	// readPatience is for clients and compactions. It must end well before the host takes the disk for hung, at 10 s.
	readPatience = 5 * time.Second
	// ScrubPatience is how long the scrub repeats a failed read. Nobody waits for that one.
	ScrubPatience = 30 * time.Second

	readRetryDelay = 250 * time.Millisecond
)

// retryRead repeats a read while it fails at the medium. A table that is already known to be damaged gets one attempt, or
// each of its bad blocks would hold up the repair.
func (k *knownDamage) retryRead(path string, patience time.Duration, read func() error) error {
	start := time.Now()
	for {
		err := read()
		if !isBadSector(err) || k.has(path) || time.Since(start)+readRetryDelay >= patience {
			return err
		}
		time.Sleep(readRetryDelay)
	}
}
