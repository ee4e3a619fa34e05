package replica

import (
	"slices"

	"pipelinedht/partition"
)

// How a copy catches up
//
//	primary                                          copy
//	Query: where its log stands             ----->
//	                                        <-----   Report: the last common entry, and the keys changed after it
//	Chunk 0 with the log, Chunk 1, 2, ...   ----->
//	                                        <-----   ChunkAck for each, once it is stored
//	Append: new entries as they come        ----->
//
// progress.catchUp decides what the copy needs. Often that is no transfer, only the newest entries.

// transfer brings another copy to the state of this one. It sends all of the data, or everything after a
// common entry. The caller reads it in chunks from a view of the store, which does not change meanwhile. Few
// chunks are unacknowledged at a time, so a transfer takes constant memory, however large the copy is.
//
// In recovery an in-sync copy gets everything that it lacks in one chunk, so that it is never incomplete.
type transfer struct {
	// What must be sent:
	reset bool              // everything
	whole bool              // in one chunk
	after partition.EntryID // everything after this entry; with reset that is only the log
	keys  [][]byte          // and the present records of these keys

	to       *progress
	number   uint64
	started  bool              // otherwise it waits for its turn
	building bool              // there is a Job for the next chunk
	began    partition.Seq     // durable entries when it started; the view has at least these
	at       partition.EntryID // the last entry in the view; known with the first chunk
	built    int               // chunks sent
	acked    int               // chunks that are durable at the receiver
	total    int               // 0 until the last one is built
	sizes    []int             // of the chunks that were sent and are not durable yet
}

// endsAt returns the sequence after which the receiver will want entries.
func (t *transfer) endsAt() partition.Seq { return max(t.began, t.at.Seq) }

// newLogRecords is the least number of records with which a copy's log begins, if there are as many. A copy
// that falls behind later needs no older ones. A write that is on its way when the new copy becomes primary
// does not need them either, because its node knows the partition's commit sequence to within half as many
// entries (tellCommits).
func (c *Config) newLogRecords() partition.Seq { return partition.Seq(c.LogRecords / 8) }

// chunksAhead is how many chunks of a transfer may be unacknowledged: one is on its way while the next one is
// built.
const chunksAhead = 2

// transfers are the transfers from this node.
type transfers struct {
	running map[uint64]*transfer // by number
	waiting []*transfer          // for a place among Config.Transfers
	last    uint64               // number given out last, to a transfer or a Query
}

// startTransfer begins a transfer to the copy, or puts it into the queue.
func (pr *progress) startTransfer(t transfer) {
	n := pr.primary.node
	pr.stopTransfer()
	n.transfers.last++
	t.to, t.number = pr, n.transfers.last
	pr.state, pr.transfer = transferring, &t
	turn := len(n.transfers.waiting)
	if pr.primary.needsReplica() {
		turn = 0
	}
	n.transfers.waiting = slices.Insert(n.transfers.waiting, turn, &t)
	n.transfers.startWaiting(n.cfg.Transfers)
}

// needsReplica reports whether no write succeeds before another replica is in sync.
func (p *primary) needsReplica() bool { return p.row.IsShort() || p.isBlocked() }

// startWaiting starts transfers from the queue while fewer than most are running. Recovery does not wait in
// the queue, because clients wait for it.
func (ts *transfers) startWaiting(most int) {
	ts.waiting = slices.DeleteFunc(ts.waiting, func(t *transfer) bool {
		if !t.whole && len(ts.running) >= most {
			return false
		}
		ts.running[t.number] = t
		t.start()
		return true
	})
}

func (t *transfer) start() {
	p := t.to.primary
	t.started, t.building, t.began = true, true, p.durable
	if t.reset {
		t.after, _ = p.log.IDAt(p.trimPoint(p.node.cfg.newLogRecords()))
	}
	t.to.expectAnswer()
	p.node.out.job(Job{
		Kind: JobTransfer, Partition: p.id, Term: p.row.Term, Transfer: t.number, To: t.to.id,
		Reset: t.reset, Whole: t.whole, After: t.after, Keys: t.keys, Urgent: p.needsReplica(),
	})
}

// stopTransfer gives up the transfer to the copy, if there is one, and lets the next one start.
func (pr *progress) stopTransfer() {
	t, n := pr.transfer, pr.primary.node
	if t == nil {
		return
	}
	pr.transfer = nil
	if !t.started {
		n.transfers.waiting = slices.DeleteFunc(n.transfers.waiting, func(other *transfer) bool { return other == t })
		return
	}
	delete(n.transfers.running, t.number)
	if t.total == 0 {
		n.out.job(Job{Kind: JobCancel, Partition: pr.primary.id, Transfer: t.number})
	}
	n.transfers.startWaiting(n.cfg.Transfers)
}

// built accepts a chunk that a Job has made.
func (c *localCopy) built(job Job, m *Chunk, err error) {
	n := c.node
	t := n.transfers.running[job.Transfer]
	switch {
	case t == nil:
		if err == nil && c.primary == nil && job.Whole && job.To == c.row.Primary {
			n.out.send(job.To, partition.Bulk, m) // answers a Fetch
		}
		return
	case err != nil:
		t.to.pause() // data that cannot be read now may stay unreadable for long
		return
	}
	t.building = false
	t.built++
	t.sizes = append(t.sizes, m.size())
	if m.Head != nil {
		t.at = m.Head.Position.Last
	}
	if m.Last {
		t.total = m.Index + 1
	}
	n.out.send(t.to.id, partition.Bulk, m)
	t.to.expectAnswer()
	t.buildNext()
}

// size returns about how many bytes the chunk has.
func (m *Chunk) size() (bytes int) {
	for i := range m.Values {
		bytes += len(m.Values[i].Key) + len(m.Values[i].Value)
	}
	return bytes
}

// buildNext starts a Job for the next chunk if few are unacknowledged. It builds one at a time, so that the
// chunks keep their order.
func (t *transfer) buildNext() {
	p := t.to.primary
	if t.total == 0 && !t.building && t.built-t.acked < chunksAhead {
		t.building = true
		p.node.out.job(Job{
			Kind: JobNextChunk, Partition: p.id, Term: p.row.Term, Transfer: t.number, To: t.to.id, Whole: t.whole,
		})
	}
}

// onChunkAck notes that a chunk is durable at the receiver. After the last one the copy goes live, or gets
// the entries that were written meanwhile in another transfer.
func (pr *progress) onChunkAck(m *ChunkAck) {
	t, n := pr.transfer, pr.primary.node
	if t == nil || m.Transfer != t.number || m.Index != t.acked {
		return
	}
	t.acked++
	pr.waiting, pr.ackedAt, pr.owed = n.now, n.now, 0
	if t.sizes[0] >= n.cfg.ProbeBytes {
		pr.noteArrival()
	}
	t.sizes = t.sizes[1:]
	if t.total == 0 || t.acked < t.total {
		t.buildNext()
		return
	}
	pr.stopTransfer()
	pr.continueFrom(&Report{Last: t.at, Common: t.at})
}

// receiver is what a copy that is not the primary knows of its catching up, in one term.
type receiver struct {
	query    *Query    // to be answered when everything is stored
	report   *Report   // the last answer, as long as nothing was written after it
	incoming *incoming // the transfer that the copy receives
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
		common, ok = c.log.IDAt(missing.After)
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
	if r.Keys = keys; size > maxKeyBytes {
		r.NeedsAll, r.Keys = true, nil
	}
	c.report = &r
	c.node.out.send(c.row.Primary, partition.Small, &r)
}

// onFetch sends entries to a new primary whose log is shorter than this one.
func (c *localCopy) onFetch(from partition.NodeID, m *Fetch) {
	if id, ok := c.log.IDAt(m.After.Seq); from != c.row.Primary || c.unstored > 0 || !ok || id != m.After {
		return
	}
	c.node.transfers.last++
	c.node.out.job(Job{
		Kind: JobTransfer, Partition: c.id, Term: m.Term, Transfer: c.node.transfers.last,
		To: from, Whole: true, After: m.After,
	})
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
		return !h.Reset && m.Last && h.After == c.log.Last
	}
	if c.mustStay(&h.Position) {
		return false
	}
	if h.Reset || c.log.Missing == nil && h.After == c.log.Last {
		return true
	}
	return c.report != nil && !c.report.NeedsAll && h.After == c.report.Common
}

// beginTransfer sets the log to the state in the head. The copy is incomplete until the last chunk is stored.
func (c *localCopy) beginTransfer(h *partition.TransferHead) {
	if h.Reset {
		c.reset(h)
	} else {
		missing := &partition.Missing{After: h.After.Seq}
		if c.report != nil {
			missing.Keys = c.report.Keys
		}
		c.log.Cut(h.After)
		c.log.Missing = missing
		c.durable = min(c.durable, h.After.Seq)
	}
	c.report = nil
	for i := range h.Records {
		c.log.Extend(&h.Records[i])
	}
	c.log.Stamp = max(c.log.Stamp, h.Position.Stamp)
	c.log.Commit = max(c.log.Commit, min(h.Position.Commit, c.log.Last.Seq))
	c.beginRetention()
}

// reset starts the copy again, empty. Its content in the store is deleted first, because otherwise damaged
// parts would stay.
func (c *localCopy) reset(h *partition.TransferHead) {
	c.unstored++
	c.node.deleteStored(c.id)
	c.log = partition.PositionAfter(h.After)
	if h.After.Seq > 0 { // other nodes may have to know the entries before this term: see mustStay
		c.log.Terms[0].First = h.Position.TermAt(h.After.Seq).First
	}
	c.log.Missing = &partition.Missing{Everything: true}
	c.durable, c.damaged = 0, false
	c.resets++
}

// onFetched adopts the longer log of another in-sync copy.
func (p *primary) onFetched(from partition.NodeID, m *Chunk) {
	h := m.Head
	if p.phase != recovering || p.unstored > 0 || h == nil || !m.Last || h.Reset || h.After != p.log.Last ||
		h.After.Seq+partition.Seq(len(h.Records)) != h.Position.Last.Seq || !slices.Contains(p.row.InSync, from) {
		return
	}
	for i := range h.Records {
		p.log.Extend(&h.Records[i])
	}
	p.log.Stamp = max(p.log.Stamp, h.Position.Stamp)
	p.progress(from).waiting = 0
	p.write(Write{Chunk: m})
}
