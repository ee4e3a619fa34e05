package replica

import "pipelinedht/partition"

// receiver is what a copy that is not the primary knows of its catching up, in one term.
type receiver struct {
	query    *Query    // to be answered when everything is stored
	report   *Report   // the last answer, as long as nothing was written after it
	incoming *incoming // the transfer that the copy receives
	chunkAck *ChunkAck // the last one sent
	// lastTransfer is the highest number of a transfer or Query. A chunk with a lower number is late and is
	// ignored.
	lastTransfer uint64
}

// onQuery notes that the primary wants to know the state of this copy.
func (c *localCopy) onQuery(from partition.NodeID, m *Query) {
	if from != c.row.Primary {
		return
	}
	c.query = m
	c.lastTransfer = max(c.lastTransfer, m.Number)
	if c.incoming != nil && c.incoming.number < m.Number {
		c.incoming = nil
	}
	c.answerQuery()
}

// answerQuery reports the state of this copy when everything that it accepted is stored. The log of a learner
// may have other entries than the primary's, because the learner followed an earlier primary. Then the report
// lists the keys that these entries have changed.
func (c *localCopy) answerQuery() {
	q := c.query
	if q == nil || c.unstored > 0 {
		return
	}
	c.query = nil
	if c.primary != nil || q.Number > 0 && c.mustStay(&q.Log) { // the primary asks again
		return
	}
	r := &Report{
		Partition: c.id, Term: c.row.Term, Number: q.Number,
		Last: c.log.Last, Commit: c.log.Commit, NeedsAll: c.isUnusable(),
	}
	if q.Number > 0 {
		common, none := c.commonWith(&q.Log)
		r.Common = common
		r.NeedsAll = none && (!c.inSync() || r.NeedsAll)
	}
	c.report = r
	complete := c.log.Missing == nil && r.Common == r.Last
	if complete || r.NeedsAll || q.Number == 0 || c.inSync() {
		c.node.out.send(c.row.Primary, partition.Small, r)
		return
	}
	c.node.out.job(Job{
		Kind: JobKeys, Partition: c.id, Term: c.row.Term, Transfer: q.Number, To: c.row.Primary, After: r.Common,
	})
}

// commonWith returns the last entry that this copy shares with the primary and up to which its data are
// complete. If there is none, the copy needs everything.
func (c *localCopy) commonWith(log *partition.Position) (common partition.EntryID, none bool) {
	common, ok := c.log.Common(log)
	if missing := c.log.Missing; missing != nil && missing.After < common.Seq {
		common, ok = log.IDAt(missing.After) // this log lacks that entry if the transfer has skipped records
	}
	if !ok || c.damaged || c.log.Missing != nil && c.log.Missing.Everything {
		return partition.EntryID{}, true
	}
	return common, false
}

// maxKeyBytes limits the keys of a Report, so that it fits the Small lane. A learner with more keys gets
// everything again.
const maxKeyBytes = 512 << 10

// foundKeys sends the Report that has waited for its keys.
func (c *localCopy) foundKeys(number uint64, keys [][]byte) {
	if c.report == nil || c.report.Number != number || c.primary != nil || c.incoming != nil {
		return
	}
	if c.log.Missing != nil {
		keys = append(keys, c.log.Missing.Keys...)
	}
	size := 0
	for _, k := range keys {
		size += len(k) + 2
	}
	r := *c.report
	if r.Keys = keys; size > maxKeyBytes || len(keys) == 0 && r.Common != r.Last {
		r.NeedsAll, r.Keys = true, nil
	}
	c.report = &r
	c.node.out.send(c.row.Primary, partition.Small, &r)
}

// incoming is a transfer as its receiver sees it.
type incoming struct {
	number uint64
	next   int // index of the next chunk
}

// onChunk accepts a piece of a transfer. It comes from the primary, or, if this node is a new primary, from
// the copy that it has sent a Fetch.
func (c *localCopy) onChunk(from partition.NodeID, m *Chunk) {
	if c.primary != nil {
		c.primary.onFetched(from, m)
		return
	}
	if from != c.row.Primary {
		return
	}
	if ack := c.chunkAck; ack != nil && ack.Transfer == m.Transfer && m.Index <= ack.Index {
		c.node.out.sendChunkAck(from, ack) // it was lost
		return
	}
	if m.Head != nil {
		if m.Transfer <= c.lastTransfer || !c.fits(m) {
			return
		}
		c.lastTransfer = m.Transfer
		c.incoming = &incoming{number: m.Transfer}
		c.beginTransfer(m.Head)
	}
	in := c.incoming
	if in == nil || in.number != m.Transfer || in.next != m.Index {
		return
	}
	in.next++
	if m.Last {
		c.incoming, c.log.Missing = nil, nil
	}
	c.write(Write{Chunk: m, Missing: c.log.Missing, from: from})
}

// fits reports whether a transfer can begin on the present state of this copy. An in-sync copy accepts no
// transfer that would undo an entry or leave it incomplete for a moment.
func (c *localCopy) fits(m *Chunk) bool {
	h := m.Head
	if h.After.Seq+partition.Seq(len(h.Records)) != h.Position.Last.Seq {
		return false
	}
	if c.inSync() {
		return !h.Reset && m.Last && h.After == c.log.Last && h.Base() == h.After
	}
	if c.mustStay(&h.Position) {
		return false
	}
	if h.Reset || c.log.Missing == nil && h.Base() == c.log.Last {
		return true
	}
	return c.report != nil && !c.report.NeedsAll && h.Base() == c.report.Common
}

// beginTransfer sets the log to the state in the head. The copy is incomplete until the last chunk is stored.
func (c *localCopy) beginTransfer(h *partition.TransferHead) {
	if h.Reset {
		c.reset(h)
	} else {
		missing := &partition.Missing{After: h.Base().Seq}
		if c.report != nil {
			missing.Keys = c.report.Keys
		}
		if !c.log.Cut(h.After) {
			c.restartLog(h)
		}
		c.log.Missing = missing
		c.durable = min(c.durable, missing.After)
	}
	c.report = nil
	for i := range h.Records {
		c.log.Extend(&h.Records[i])
	}
	c.log.Stamp = max(c.log.Stamp, h.Position.Stamp)
	c.commitTo(min(h.Position.Commit, c.log.Last.Seq))
	c.beginRetention()
}

// reset starts the copy again, empty. Its content in the store is deleted first, because otherwise damaged
// parts would stay.
func (c *localCopy) reset(h *partition.TransferHead) {
	c.unstored++
	c.node.deleteStored(c.id)
	c.log = partition.Position{Missing: &partition.Missing{Everything: true}}
	c.restartLog(h)
	c.durable, c.damaged = 0, false
	c.resets++
}

// restartLog empties the log, which continues with the records of the head.
func (c *localCopy) restartLog(h *partition.TransferHead) {
	c.log.Restart(h.After)
	if h.After.Seq > 0 { // other nodes may have to know the entries before this term: see mustStay
		c.log.Terms[0].First = h.Position.TermAt(h.After.Seq).First
	}
}
