package limits

import (
	"log/slog"
	"math"
	"runtime"
	"testing"
)

func TestStoreGetsLargerBudgetWhenMoreMemoryIsAvailable(t *testing.T) {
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

func TestOnlySmallNodeThatOwnsItsProcessGivesUpCores(t *testing.T) {
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(0))
	for memory, want := range map[Memory]int{
		{limit: 64 << 20, ownsProcess: true}:      8,
		{limit: 256 << 20, ownsProcess: true}:     8,
		{limit: 512 << 20, ownsProcess: true}:     64,
		{limit: math.MaxInt64, ownsProcess: true}: 64,
		{limit: 256 << 20}:                        64,
	} {
		runtime.GOMAXPROCS(64)
		memory.LimitCores(slog.New(slog.DiscardHandler))
		if got := runtime.GOMAXPROCS(0); got != want {
			t.Errorf("%+v: got %d cores, want %d", memory, got, want)
		}
	}
}
