package private

// groupLines is how many writes of a batch a node executes together. Each group costs every replica an fsync and a round
// of messages, however short the group is.
const groupLines = 1000

// IsBatchFull reports whether a bulk job should send a batch of writes now. That is so if the batch has reached maxBytes,
// or if it consists of whole groups, and another whole group would not fit.
func IsBatchFull(lines, bytes, maxBytes int) bool {
	groups := lines / groupLines
	return bytes >= maxBytes || (groups > 0 && lines%groupLines == 0 && bytes+bytes/groups > maxBytes)
}
