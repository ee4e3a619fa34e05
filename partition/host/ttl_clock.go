package host

import (
	"fmt"
	"strconv"
	"time"

	"pipelinedht/partition"
	"pipelinedht/partition/health"
	"pipelinedht/partition/replica"
	"pipelinedht/partition/storage"
)

const (
	// ttlOffsetKey is a key of the store's metadata. Its value says by how many microseconds the cluster's time is
	// ahead of the machine's time of day.
	ttlOffsetKey = "time"
	// ttlOffsetTolerance is the error of the stored value. The value is written again when it is wrong by more.
	ttlOffsetTolerance = 100_000
)

// ttlClock is the time by which values expire. The core follows it, and the store remembers it for the
// next start.
type ttlClock struct {
	store       *storage.Store
	trustedWall func() time.Time // Config.TrustedWallClock
	core        *lockedCore
	savedOffset int64 // the value of ttlOffsetKey; only save uses it
}

// now returns the present time. Error: partition.ErrUnavailable, this node does not know it yet.
func (c *ttlClock) now() (partition.Time, error) {
	c.core.mu.Lock()
	defer c.core.mu.Unlock()
	now := c.core.node.Time(c.core.clock())
	if now == 0 {
		return 0, fmt.Errorf("%w: the primary has yet to learn the cluster's clock", partition.ErrUnavailable)
	}
	return now, nil
}

// setTTL sets how long the value that was read still lives. Errors: replica.ErrExpired;
// partition.ErrUnavailable.
func (c *ttlClock) setTTL(res *partition.Result) error {
	if res.Record.Expires == 0 {
		return nil
	}
	now, err := c.now()
	if err == nil && now >= res.Record.Expires {
		err = replica.ErrExpired
	}
	res.TTL = now.Until(res.Record.Expires)
	return err
}

// offset returns by how many microseconds the cluster's time is ahead of this machine's time of day, as far as
// this node knows.
func (c *ttlClock) offset() int64 {
	if now, err := c.now(); err == nil {
		return int64(now) - c.trustedWall().UnixMicro()
	}
	offset, _ := loadTTLOffset(c.store) // 0 is as good as an unreadable value
	return offset
}

// loadTTLOffset returns the value of ttlOffsetKey in the store.
func loadTTLOffset(s *storage.Store) (int64, error) {
	text, found, err := s.Meta(ttlOffsetKey)
	if err != nil || !found {
		return 0, err
	}
	offset, err := strconv.ParseInt(string(text), 10, 64)
	if err != nil {
		return 0, fmt.Errorf("%w: the cluster's time is %q", storage.ErrCorrupt, text)
	}
	return offset, nil
}

// save stores by how much the cluster's time, now, is ahead of the time of day. If the time of day was set,
// the old value may still be right.
func (c *ttlClock) save(now partition.Time) {
	wall := c.trustedWall().UnixMicro()
	offset := int64(now) - wall
	if max(offset-c.savedOffset, c.savedOffset-offset) <= ttlOffsetTolerance {
		return
	}
	accepted := false
	c.core.do(func(core *replica.Node, now health.Instant) {
		accepted = core.WallClockSet(partition.Time(wall+c.savedOffset-ttlOffsetTolerance), now)
	})
	if accepted {
		return
	}
	text := strconv.AppendInt(nil, offset, 10)
	if c.store.SetMeta(map[string][]byte{ttlOffsetKey: text}) == nil { // if the store has failed, the process ends
		c.savedOffset = offset
	}
}
