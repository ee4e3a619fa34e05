// Package memlimit finds out how much memory this process may take.
package memlimit

// Obtainable estimates how many of the wanted bytes the process can allocate and use. Go cannot recover from a failed
// allocation, so call it before allocating a size that comes from input. GOMEMLIMIT is ignored, because it is a soft
// limit.
func Obtainable(wanted int64) int64 {
	const least = 1 << 20
	size := min(wanted, ofCgroups())
	for size > least && !canMap(size) {
		size -= size / 8
	}
	return size
}
