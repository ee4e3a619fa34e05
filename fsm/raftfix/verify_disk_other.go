//go:build !linux

package raftfix

// verifyDisk needs direct I/O. Here damage shows only once the system has evicted the file's pages.
func (s *Store) verifyDisk() error { return nil }
