//go:build !linux && !darwin

package client

// freeSpace is unknown on this system, so spools stay in memory.
func freeSpace(string) int64 { return 0 }
