package host

import (
	"cmp"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"pipelinedht/partition"
	"pipelinedht/partition/admission"
	"pipelinedht/partition/rpc"
)

const (
	// minShareBytes fits two of the largest replies to a batch, which keep a connection busy.
	minShareBytes = 1 << 20
	// requestBytes is what the transport counts for a request besides its body.
	requestBytes = 4 << 10
)

var errRepliesFull = fmt.Errorf("%w: the primary has reached its memory limit for replies to this node", partition.ErrUnavailable)

// replyShares limits the memory of replies to reads, batches and transactions, until they have been written to their
// connections. It is separate from replyMemory, so that large values cannot delay these replies. Each peer gets an equal
// share, so that a slow peer delays only its own requests. It gets one for each lane (connection), so that a small Get does
// not wait while large replies to transactions queue on the Bulk lane.
type replyShares struct {
	limit    int           // of one lane's shares together, in bytes
	fixed    int           // Config.ShareBytes
	timeout  time.Duration // longest wait for memory, from the start of the request
	rejected atomic.Int64

	mu     sync.Mutex
	peers  int // the number of other nodes, for which the shares are sized; at least 1
	byPeer map[peerLane]*replyShare
}

type peerLane struct {
	peer partition.NodeID
	lane partition.Lane
}

// replyShare is the part of replyShares for one peer and lane.
type replyShare struct {
	replies *admission.Budget // bytes
	// waiting limits the requests that wait for memory, in bytes as the transport counts them. Those of one lane take at
	// most a quarter of the transport's memory for requests, which is Config.ReplyBytes. Only two lanes carry values.
	waiting *admission.Quota
}

func newReplyShares(cfg *Config) *replyShares {
	return &replyShares{
		limit: int(cfg.ReplyBytes / 2), fixed: cfg.ShareBytes, timeout: cfg.Timeout,
		peers: 1, byPeer: make(map[peerLane]*replyShare),
	}
}

// of returns the share of a peer's lane in a cluster of the given size. When that size changes, all peers get new shares,
// and replies in flight release their memory to the old ones.
func (s *replyShares) of(key peerLane, nodes int) *replyShare {
	s.mu.Lock()
	defer s.mu.Unlock()
	if peers := max(nodes-1, 1); peers != s.peers {
		s.peers = peers
		clear(s.byPeer)
	}

	share := s.byPeer[key]
	if share == nil {
		share = &replyShare{admission.NewBudget(s.shareBytesLocked()), admission.NewQuota(int64(s.limit / s.peers / 2))}
		s.byPeer[key] = share
	}
	return share
}

func (s *replyShares) shareBytesLocked() int {
	return cmp.Or(s.fixed, max(s.limit/s.peers, minShareBytes))
}

// tryEnqueue admits a request with the given body to the requests that wait for memory. It returns nil if too many do.
func (s *replyShares) tryEnqueue(share *replyShare, body []byte) (dequeue func()) {
	cost := min(int64(requestBytes+len(body)), share.waiting.Usage().Size)
	if !share.waiting.TryAcquire(cost) {
		s.rejected.Add(1)
		return nil
	}
	return func() { share.waiting.Release(cost) }
}

// await waits until charge covers the values that it has refused.
func (s *replyShares) await(caller rpc.Caller, charge *admission.Charge) error {
	ctx, cancel := caller.WithTimeout(s.timeout)
	defer cancel()
	acquire := func(replies *admission.Budget, bytes int) (*admission.Hold, error) {
		return replies.Acquire(ctx, bytes)
	}
	if charge.Await(acquire) != nil {
		s.rejected.Add(1)
		return errRepliesFull
	}
	return nil
}

// ReplyUsage describes the memory for replies to other nodes, except those with large values. It reports the fuller lane.
func (h *Host) ReplyUsage() admission.Usage {
	s := h.shares
	s.mu.Lock()
	defer s.mu.Unlock()
	usage := admission.Usage{Size: int64(s.shareBytesLocked() * s.peers), Rejected: s.rejected.Load()}
	var used [partition.Lanes]int64
	for key, share := range s.byPeer {
		used[key.lane] += share.replies.Usage().Used
		usage.Used = max(usage.Used, used[key.lane])
	}
	return usage
}
