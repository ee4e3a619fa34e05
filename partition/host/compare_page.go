package host

import (
	"context"
	"maps"
	"slices"
	"time"

	"pipelinedht/partition"
	"pipelinedht/partition/notify"
	"pipelinedht/partition/rpc"
)

const (
	// receiptHorizon is how long a receipt must have yet to live, to be compared. It covers the time of a page, and the
	// minute by which the TTL clock can go back if all nodes restart with wrong wall clocks.
	receiptHorizon = 2 * time.Minute
	// minComparedPageBytes is what a page counts as at least, since even an empty one takes RPCs, and a read of each log.
	minComparedPageBytes = 64 << 10
)

// comparedPage is what the replicas of a partition have in a range of keys.
type comparedPage struct {
	within  rpc.KeyRange // the part of the range that all of them have read
	own     []rpc.Hashed
	replies map[partition.NodeID]*rpc.Digest
}

// comparePage compares the first page of a range. It returns the part of the range that this was, and the keys in which
// the replicas differ. Only a second comparison, of key by key, finds those: the first has just sums.
func (c *comparer) comparePage(
	ctx context.Context, p partition.ID, nodes []partition.NodeID, within rpc.KeyRange,
) (rpc.KeyRange, []disputedKey, error) {
	page, err := c.fetchPage(ctx, nodes, rpc.Digest{Partition: p, Range: within})
	if err != nil || page.hasEqualSums() {
		return page.within, nil, err
	}

	page, err = c.fetchPage(ctx, nodes, rpc.Digest{Partition: p, Range: page.within, ByKey: true})
	if err != nil {
		return page.within, nil, err
	}
	return page.within, page.disputedKeys(c.self), nil
}

// fetchPage has the nodes hash a page, and then waits for as long as that has cost.
//
// Like the scrub, it gives way to the work that the pacer throttles, but is not charged there. Each node also reads for
// the other primaries, so a page counts once for each replica.
func (c *comparer) fetchPage(ctx context.Context, nodes []partition.NodeID, q rpc.Digest) (comparedPage, error) {
	own, size, err := c.hashPrimary(&q)
	page := comparedPage{within: q.Range, own: own, replies: make(map[partition.NodeID]*rpc.Digest)}
	for _, node := range nodes {
		if err == nil && node != c.self {
			err = c.askFollower(ctx, node, q, &page)
		}
	}
	if err == nil {
		c.pages.Add(1)
	}

	c.budget.add(max(size, minComparedPageBytes)*len(nodes), time.Now())
	notify.Sleep(ctx, time.Until(c.budget.paidAt))
	c.pacer.wait(ctx, bulkWork)
	return page, err
}

// askFollower adds a follower's response to the page.
func (c *comparer) askFollower(ctx context.Context, node partition.NodeID, q rpc.Digest, page *comparedPage) error {
	ctx, cancel := context.WithTimeout(ctx, c.timeout)
	defer cancel()

	q.Range = page.within
	lane, _ := q.Lane()
	head, rest := rpc.EncodeRequest(&q)
	body, err := c.net.Call(ctx, node, lane, head, rest)
	if err != nil {
		return err
	}
	if err := rpc.DecodeResponse(&q, body); err != nil {
		return err
	}

	page.within = q.Range
	page.replies[node] = &q
	return nil
}

// hasEqualSums reports whether each follower has the primary's sum for the records that it has hashed.
func (page *comparedPage) hasEqualSums() bool {
	for _, reply := range page.replies {
		var sum uint64
		for _, r := range page.own {
			if reply.Range.Contains(r.Key) && !hasKey(reply.Changed, r.Key) {
				sum += r.Hash
			}
		}
		if sum != reply.Sum {
			return false
		}
	}
	return true
}

// disputedKeys returns the keys in which the replicas differ, ascending. A key that any follower has changed since is not
// judged: an entry has the key's whole record, so it ends any difference.
func (page *comparedPage) disputedKeys(self partition.NodeID) (disputed []disputedKey) {
	recordsByNode := map[partition.NodeID][]rpc.Hashed{self: page.own}
	for node, reply := range page.replies {
		recordsByNode[node] = reply.Records
	}

	byKey := make(map[string]map[partition.NodeID]recordID)
	for node, records := range recordsByNode {
		for _, r := range records {
			if byKey[string(r.Key)] == nil {
				byKey[string(r.Key)] = make(map[partition.NodeID]recordID)
			}
			byKey[string(r.Key)][node] = recordID{r.Stamp, r.Hash}
		}
	}
	for _, reply := range page.replies {
		for _, key := range reply.Changed {
			delete(byKey, string(key))
		}
	}

	nodes := slices.Sorted(maps.Keys(recordsByNode))
	for _, key := range slices.Sorted(maps.Keys(byKey)) {
		d := disputedKey{key: key, nodes: nodes, records: byKey[key]}
		if page.within.Contains([]byte(key)) && len(d.opponents(self)) > 0 {
			disputed = append(disputed, d)
		}
	}
	return disputed
}

// disputedKey is a key on whose record the replicas disagree.
type disputedKey struct {
	key     string
	nodes   []partition.NodeID            // whose replicas were compared
	records map[partition.NodeID]recordID // of those that have one
}

// recordID tells the records of one key apart.
type recordID struct {
	stamp partition.Stamp
	hash  uint64
}

// opponents returns the nodes whose record is not that of the given one.
func (d *disputedKey) opponents(node partition.NodeID) []partition.NodeID {
	return slices.DeleteFunc(slices.Clone(d.nodes), func(other partition.NodeID) bool { return d.records[other] == d.records[node] })
}

// outvoted returns the nodes that have no majority for their record. That is all of them if there is none.
func (d *disputedKey) outvoted() []partition.NodeID {
	hasMajority := func(node partition.NodeID) bool { return 2*len(d.opponents(node)) < len(d.nodes) }
	return slices.DeleteFunc(slices.Clone(d.nodes), hasMajority)
}
