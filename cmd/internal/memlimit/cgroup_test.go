package memlimit

import (
	"math"
	"os"
	"path/filepath"
	"testing"
)

func TestCgroupLimitIsTheLowestInHierarchy(t *testing.T) {
	root := t.TempDir()
	for file, limit := range map[string]string{
		"system.slice/memory.max":                "1073741824\n",
		"system.slice/dht.service/memory.max":    "max\n",
		"small.slice/dht.service/memory.max":     "536870912\n",
		"slowed.slice/dht.service/memory.max":    "536870912\n",
		"slowed.slice/dht.service/memory.high":   "402653184\n", // MemoryHigh= of systemd
		"memory/memory.limit_in_bytes":           "268435456\n", // as a container sees its own
		"memory/unlimited/memory.limit_in_bytes": "9223372036854771712\n",
		"bare/memory/memory.limit_in_bytes":      "9223372036854771712\n",
	} {
		file = filepath.Join(root, file)
		if err := os.MkdirAll(filepath.Dir(file), 0o700); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(file, []byte(limit), 0o600); err != nil {
			t.Fatal(err)
		}
	}

	for line, want := range map[string]int64{
		"0::/system.slice/dht.service": 1 << 30,
		"0::/small.slice/dht.service":  512 << 20,
		"0::/slowed.slice/dht.service": 384 << 20,
		"0::/":                         math.MaxInt64,
		"4:memory:/docker/1f":          256 << 20,
		"4:memory:/unlimited":          256 << 20,
		"3:cpu,cpuacct:/":              math.MaxInt64,
		"":                             math.MaxInt64,
	} {
		if got := cgroupLimit(root, line); got != want {
			t.Errorf("%q: got %d, want %d", line, got, want)
		}
	}

	if got := cgroupLimit(filepath.Join(root, "bare"), "4:memory:/"); got != math.MaxInt64 {
		t.Errorf("without a limit: got %d", got)
	}
}
