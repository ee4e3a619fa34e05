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
	// Each replica deletes expired transaction receipts independently, so receipts that expire within receiptHorizon
	// are not compared. The margin covers the time to compare a page, plus the minute by which the TTL clock can go
	// back if all nodes restart with wrong wall clocks.
	receiptHorizon = 2 * time.Minute
	// minComparedPageBytes is the minimum size charged for a page. Even an empty page costs RPCs and a log read on each
	// replica.
	minComparedPageBytes = 64 << 10
)

// comparedPage holds every replica's hashes for one key range of a partition.
type comparedPage struct {
	within  rpc.KeyRange // the range that every replica has hashed
	own     []rpc.Hashed
	replies map[partition.NodeID]*rpc.Digest
}

// comparePage compares the first page of a key range. It returns the range that the page covered, and the keys on which
// the replicas disagree. It first compares sums of hashes, and fetches the hash of each key only if the sums differ.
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

// fetchPage collects the hashes of one page from all nodes, and then sleeps to stay within the comparison's rate limit.
// The page counts against that limit once per replica, to allow for the pages that this node hashes for other
// primaries.
//
// Like the scrub, the comparison yields to other background work but is not charged to the pacer.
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

// hasEqualSums reports whether each follower's sum equals the primary's sum over the same keys.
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

// disputedKeys returns the sorted keys on which the replicas disagree. It skips keys that any follower has changed
// since the primary's view, because a write replaces the whole record and so removes any difference.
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
			byKey[string(r.Key)][node] = recordID{r.Timestamp, r.Hash}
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
		if page.within.Contains([]byte(key)) && len(d.disagreeingNodes(self)) > 0 {
			disputed = append(disputed, d)
		}
	}
	return disputed
}

// disputedKey is a key on whose record the replicas disagree.
type disputedKey struct {
	key     string
	nodes   []partition.NodeID            // nodes whose replicas were compared
	records map[partition.NodeID]recordID // omits nodes that have no record for the key
}

// recordID identifies the contents of a key's record on one replica.
type recordID struct {
	stamp partition.Timestamp
	hash  uint64
}

func (d *disputedKey) disagreeingNodes(node partition.NodeID) []partition.NodeID {
	return slices.DeleteFunc(slices.Clone(d.nodes), func(other partition.NodeID) bool { return d.records[other] == d.records[node] })
}

// outvoted returns the nodes whose record is not shared by a majority. If there is no majority, it returns all nodes.
func (d *disputedKey) outvoted() []partition.NodeID {
	hasMajority := func(node partition.NodeID) bool { return 2*len(d.disagreeingNodes(node)) < len(d.nodes) }
	return slices.DeleteFunc(slices.Clone(d.nodes), hasMajority)
}
