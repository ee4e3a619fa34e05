package repository

import "math/bits"

// partitionSet is a bitmap. Partition 0 is the lowest bit of its first byte.
type partitionSet []byte

func newPartitionSet(partitions int) partitionSet { return make(partitionSet, setBytes(partitions)) }

func setBytes(partitions int) int { return (partitions + 7) / 8 }

func (s partitionSet) has(p int) bool { return s[p/8]&(1<<(p%8)) != 0 }

func (s partitionSet) add(p int) { s[p/8] |= 1 << (p % 8) }

func (s partitionSet) len() (n int) {
	for _, b := range s {
		n += bits.OnesCount8(b)
	}
	return n
}
