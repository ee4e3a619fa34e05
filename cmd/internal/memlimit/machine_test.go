//go:build linux || darwin || windows

package memlimit

import "testing"

func TestMachineMemoryIsKnownInBytes(t *testing.T) {
	if got := Machine(); got < 256<<20 || got > 1<<46 {
		t.Errorf("got %d bytes, want between 256 MiB and 64 TiB", got)
	}
}
