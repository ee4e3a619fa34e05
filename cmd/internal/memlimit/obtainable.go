// Package memlimit finds out how much memory this process may take.
package memlimit

// Obtainable returns about how many of the wanted bytes the process can allocate and use. Go cannot recover from a
// failed allocation, so ask before one whose size an input dictates. GOMEMLIMIT is only a goal, and does not count.
func Obtainable(wanted int64) int64 {
	const least = 1 << 20
	size := min(wanted, ofCgroups())
	for size > least && !canMap(size) {
		size -= size / 8
	}
	return size
}
