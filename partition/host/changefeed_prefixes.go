package host

import (
	"bytes"
	"maps"
	"sync"

	"pipelinedht/partition"
	"pipelinedht/partition/router"
	"pipelinedht/partition/rpc"
)

// prefixSets remembers the last set of prefixes that each peer has named in a poll (rpc.Poll.SetID). It is only a
// cache: a peer sends a set again if it is missing.
type prefixSets struct {
	mu       sync.Mutex
	bySender map[partition.NodeID]prefixSet
}

type prefixSet struct {
	id       uint64
	prefixes rpc.Prefixes
}

// resolve caches the prefixes of a poll, or fills them in if the poll carries only a SetID. It returns false if that ID
// is not cached.
func (p *prefixSets) resolve(routes *router.Routes, req *rpc.Poll) bool {
	if req.SetID == 0 {
		return true
	}

	p.mu.Lock()
	defer p.mu.Unlock()
	if len(req.Prefixes) > 0 {
		p.storeLocked(routes, req)
		return true
	}

	set := p.bySender[req.Sender]
	if set.id != req.SetID {
		return false
	}
	req.Prefixes = set.prefixes
	return true
}

// storeLocked replaces the sender's prefix set, and drops the sets of nodes that have left the cluster.
func (p *prefixSets) storeLocked(routes *router.Routes, req *rpc.Poll) {
	if p.bySender == nil {
		p.bySender = make(map[partition.NodeID]prefixSet)
	}
	maps.DeleteFunc(p.bySender, func(sender partition.NodeID, _ prefixSet) bool { return !routes.HasPeer(sender) })

	prefixes := make(rpc.Prefixes, len(req.Prefixes))
	for i, prefix := range req.Prefixes {
		prefixes[i] = bytes.Clone(prefix) // prefix aliases the request's buffer
	}
	p.bySender[req.Sender] = prefixSet{id: req.SetID, prefixes: prefixes}
}
