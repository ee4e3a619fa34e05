//go:build failpoints

package raftfix

import (
	"os"
	"time"
)

// This failpoint lets tests slow the disk down: see DHT_TEST_DISK in package node.
func init() {
	afterWrite = func() {
		text, _ := os.ReadFile(os.Getenv("DHT_TEST_DISK")) // without the file the disk is fast
		took, _ := time.ParseDuration(string(text))
		time.Sleep(took)
	}
}
