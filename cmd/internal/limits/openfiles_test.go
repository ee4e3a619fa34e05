package limits

import (
	"math"
	"testing"
)

func TestConnectionLimitLeavesReservedFiles(t *testing.T) {
	for _, c := range []struct {
		name   string
		files  uint64
		wanted int
		want   int
	}{
		{"an unknown number of files", 0, 4096, 4096},
		{"as many as one can want", 1 << 20, 4096, 4096},
		{"just enough", 4096 + reservedFiles, 4096, 4096},
		{"a few too few", 4096, 4096, 4096 - reservedFiles},
		{"shared with the tables", 20_192, 100_000, 20_192 - reservedFiles - 3000},
		{"hardly any", 256, 4096, 32},
		{"hardly any, but hardly any wanted", 256, 16, 16},
		{"next to none", 3, 4096, 1},
	} {
		if got := connectionsWithin(c.files, c.wanted); got != c.want {
			t.Errorf("%s: got %d connections, want %d", c.name, got, c.want)
		}
	}
}

func TestSSTableLimitGrowsWithOpenFileLimit(t *testing.T) {
	for files, want := range map[uint64]int{0: 512, 1024: 512, 8192: 512, 20_192: 3512, 524_288: 16_384, math.MaxUint64: 16_384} {
		if got := openSSTableLimit(files); got != want {
			t.Errorf("with %d files: %d tables, want %d", files, got, want)
		}
	}
}
