// Package tempfile creates temporary files that even a killed process does not leave behind, and says how large optional
// ones may grow.
//
// This package is implementation: it is not offered to other programs, and any release may change it.
package tempfile

// Optional files, which only save time, use at most 1/freeShare of the free space and at most maxBytes. Their file
// system may also hold a backup or a node's data, or be backed by memory.
const freeShare, maxBytes = 20, 4 << 30

// Allowance returns the total bytes that optional files may use. free is the space that would be free without those
// files.
func Allowance(free int64) int64 { return min(free/freeShare, maxBytes) }
