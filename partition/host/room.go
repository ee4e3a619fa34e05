package host

import "pipelinedht/partition"

// Usage estimates the live keys of this node's replica of a partition, and the bytes of these keys and their
// values. Both are 0 if the store has no replica. It may read the disk. Call it only when Map is not nil.
func (h *Host) Usage(p partition.ID) (keys, bytes int64) {
	if slot := h.slot(p); slot != 0 {
		return h.cfg.Store.Usage(slot)
	}
	return 0, 0
}
