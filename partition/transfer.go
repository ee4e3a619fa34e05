package partition

// TransferHead describes how a transfer changes the receiver's log. The receiver truncates its log after the entry
// After, and appends Records. If Reset is set or the log lacks that entry, the receiver starts an empty log there
// instead. The replica is incomplete until the last chunk is stored.
type TransferHead struct {
	Reset bool
	// Since is the receiver's last usable entry, set only if the sender has compacted entries that the receiver missed.
	// For the entries between Since and After, the transfer carries the changed keys but no log records.
	Since   EntryID
	After   EntryID
	Records []LogRecord // the log records that follow After, up to Position.Last
	// Position is the sender's log position. The receiver reaches it with the last chunk, though its log may start
	// later.
	Position Position
}

// Base returns the entry up to which the receiver's data must be complete to apply a delta. It is irrelevant for a
// snapshot (Reset).
func (h *TransferHead) Base() EntryID {
	if h.Since.Seq > 0 {
		return h.Since
	}
	return h.After
}
