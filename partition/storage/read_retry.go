package storage

import "time"

// A read error counts as corruption only if it persists. Shared storage can briefly fail the reads of all nodes, which
// would otherwise discard every replica at once. Failed reads are therefore retried in the file system layer, so that
// Pebble only sees a slow read.

const (
	// readRetryTimeout is how long reads for clients and compactions are retried. It must be well below the 10 s after
	// which the host considers the disk hung.
	readRetryTimeout = 5 * time.Second
	// ScrubPatience is the timeout for retrying a failed read during a scrub. It is longer because no client is
	// waiting.
	ScrubPatience = 30 * time.Second

	readRetryDelay = 250 * time.Millisecond
)

// retryRead retries a read that fails with a media error, until the timeout. It does not retry in an sstable that is
// already considered corrupt, because each bad block would delay the repair.
func (k *knownCorruption) retryRead(path string, timeout time.Duration, read func() error) error {
	start := time.Now()
	for {
		err := read()
		if !isBadSector(err) || k.has(path) || time.Since(start)+readRetryDelay >= timeout {
			return err
		}
		time.Sleep(readRetryDelay)
	}
}
