package limits

import (
	"math"
	"os"
	"path/filepath"
	"testing"
)

func TestConnectionsLeaveTheNodeFilesOfItsOwn(t *testing.T) {
	for _, c := range []struct {
		name   string
		files  uint64
		wanted int
		want   int
	}{
		{"an unknown number of files", 0, 4096, 4096},
		{"as many as one can want", 1 << 20, 4096, 4096},
		{"just enough", 4096 + ownFiles, 4096, 4096},
		{"a few too few", 4096, 4096, 4096 - ownFiles},
		{"shared with the tables", 20_192, 100_000, 20_192 - ownFiles - 3000},
		{"hardly any", 256, 4096, 32},
		{"hardly any, but hardly any wanted", 256, 16, 16},
		{"next to none", 3, 4096, 1},
	} {
		if got := connectionsWithin(c.files, c.wanted); got != c.want {
			t.Errorf("%s: got %d connections, want %d", c.name, got, c.want)
		}
	}
}

func TestTheLowestLimitOfACgroupCounts(t *testing.T) {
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

func TestTheStoreGrowsWithTheMemory(t *testing.T) {
	const none, mib, gib = math.MaxInt64, 1 << 20, 1 << 30
	for _, c := range []struct{ limit, machine, want int64 }{
		{256 * mib, 64 * gib, 32 * mib},
		{gib, 64 * gib, 128 * mib},
		{8 * gib, 64 * gib, 1856 * mib},
		{8 * gib, 0, 1856 * mib},
		{none, 64 * gib, 4 * gib},
		{1024 * gib, 64 * gib, 4 * gib},
		{none, gib, 96 * mib},
		{none, 0, 96 * mib},
	} {
		if got := divide(c.limit, c.machine, false).Store; got != c.want {
			t.Errorf("limit %d on a machine of %d: the store gets %d MiB, want %d", c.limit, c.machine, got/mib, c.want/mib)
		}
	}
}

func TestTablesGetTheFilesThatThereArePlentyOf(t *testing.T) {
	for files, want := range map[uint64]int{0: 512, 1024: 512, 8192: 512, 20_192: 3512, 524_288: 16_384, math.MaxUint64: 16_384} {
		if got := tableFiles(files); got != want {
			t.Errorf("with %d files: %d tables, want %d", files, got, want)
		}
	}
}
