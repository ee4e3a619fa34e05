package partition

// TransferHead says how a transfer changes the receiver's log. The receiver truncates its log after the entry After.
// With Reset, or if its log does not have that entry, it starts an empty log there. Then it appends Records. It is
// incomplete until it has stored the last chunk.
type TransferHead struct {
	Reset bool
	// Since is set if the receiver has missed entries that the sender has compacted. It is the receiver's last
	// usable entry, and comes before After. The transfer has the keys of the entries between, but not their records.
	Since   EntryID
	After   EntryID
	Records []LogRecord // of the entries after After, up to Position.Last
	// Position is the sender's. The receiver has reached it after the last chunk, though its log may be shorter.
	Position Position
}

// Base returns the entry up to which the receiver's data must be complete for a delta. A Reset, which is a snapshot,
// needs none.
func (h *TransferHead) Base() EntryID {
	if h.Since.Seq > 0 {
		return h.Since
	}
	return h.After
}
