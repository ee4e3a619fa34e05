package host

import "pipelinedht/partition"

// TTLTime reads the TTL clock. It fails while this node does not know the time.
func (h *Host) TTLTime() (partition.Time, error) { return h.ttlClock.now() }
