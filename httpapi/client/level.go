package client

import (
	"cmp"
	"context"
	"errors"
	"net/http"
	"sync/atomic"
	"time"

	"pipelinedht/partition"
)

const (
	// levelTTL is how long a Client believes a feature level that is too low, or a refusal to show it.
	levelTTL = 10 * time.Second
	// levelTimeout is how long one node may take to show its ring.
	levelTimeout = 5 * time.Second
)

// clusterLevel is what a ring says about a cluster.
type clusterLevel struct {
	Cluster string          `json:"cluster"`
	Level   partition.Level `json:"level"`
	read    time.Time
	err     error // why no node has shown its ring
}

func (l *clusterLevel) honoursKeys() bool { return l.Level >= partition.TxnLevel }

func (l *clusterLevel) isTooLow() bool { return l.Cluster != "" && !l.honoursKeys() }

// levelCache has the last clusterLevel. All copies of a Client share it.
type levelCache struct {
	last    atomic.Pointer[clusterLevel]
	reading chan struct{} // a mutex that a caller can give up on
}

func newLevelCache() *levelCache { return &levelCache{reading: make(chan struct{}, 1)} }

// get returns the level of a cluster, which may be anyCluster, or nil if it has to be read.
func (cache *levelCache) get(cluster string) *clusterLevel {
	l := cache.last.Load()
	if l == nil || l.Cluster != "" && cluster != anyCluster && cluster != l.Cluster {
		return nil
	}
	if !l.honoursKeys() && time.Since(l.read) > levelTTL {
		return nil
	}
	return l
}

// level returns the feature level of the cluster that requests are for. It asks each node at most once.
func (c *Client) level(ctx context.Context) *clusterLevel {
	cluster, addresses, first := cmp.Or(c.clusterID, anyCluster), []string{c.address}, 0
	if c.failover != nil {
		if err := c.ensureCluster(ctx, &retryState{call: &call{method: http.MethodPost}}); err != nil {
			return &clusterLevel{err: err}
		}
		cluster, addresses, first = c.targetCluster(), c.addresses, int(c.current.Load())
	}
	if l := c.levels.get(cluster); l != nil {
		return l
	}
	select {
	case c.levels.reading <- struct{}{}:
		defer func() { <-c.levels.reading }()
	case <-ctx.Done():
		return &clusterLevel{err: ctx.Err()}
	}
	failed := &clusterLevel{err: errWrongCluster}
	for i := range addresses {
		if l := c.levels.get(cluster); l != nil {
			return l
		}
		if l, isFinal := c.At(addresses[(first+i)%len(addresses)]).readLevel(ctx); isFinal {
			c.levels.last.Store(l)
		} else {
			failed = l
		}
	}
	return cmp.Or(c.levels.get(cluster), failed)
}

// readLevel reads one node's ring. The result is final unless another node or a later attempt may do better.
func (c *Client) readLevel(ctx context.Context) (_ *clusterLevel, isFinal bool) {
	ctx, cancel := context.WithTimeout(ctx, levelTimeout)
	defer cancel()
	l, err := readJSON[clusterLevel](ctx, c, "/dht/ring", "")
	l.read, l.err = time.Now(), err
	reqErr, ok := errors.AsType[*Error](err)
	return &l, !ok || reqErr.Status/100 == 3 || reqErr.Status/100 == 4 // a proxy may refuse this path
}
