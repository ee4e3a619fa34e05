package limits

import (
	"math"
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
