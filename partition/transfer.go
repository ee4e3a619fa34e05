package partition

// TransferHead says how a transfer changes the log of the copy that receives it. The receiver cuts its log
// after the entry After. With Reset, or if its log does not have that entry, it begins with an empty log there.
// Then it adds Records. It is incomplete until it has stored the last chunk.
type TransferHead struct {
	Reset bool
	// Since is set if the receiver has missed entries that the sender has compacted. It is the receiver's last
	// usable entry, and comes before After. The transfer has the keys of the entries between, but not their records.
	Since   EntryID
	After   EntryID
	Records []LogRecord // of the entries after After, up to Position.Last
	// Position is the position of the sender's copy. The receiver has it after the last chunk, but its log
	// may be shorter.
	Position Position
}

// Base returns the entry up to which the receiver's data must be complete, unless the transfer is a Reset.
func (h *TransferHead) Base() EntryID {
	if h.Since.Seq > 0 {
		return h.Since
	}
	return h.After
}
