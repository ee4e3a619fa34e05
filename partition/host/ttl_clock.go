package host

import (
	"fmt"
	"strconv"

	"pipelinedht/partition"
	"pipelinedht/partition/health"
	"pipelinedht/partition/replica"
	"pipelinedht/partition/storage"
)

const (
	// timeKey is a key of the store's metadata. Its value says by how many microseconds the cluster's time is
	// ahead of the machine's time of day.
	timeKey = "time"
	// timeError is the error of the stored value. The value is written again when it is wrong by more.
	timeError = 100_000
)

// clusterTime is the time by which values expire. The core follows it, and the store remembers it for the
// next start.
type clusterTime struct {
	cfg   *Config
	core  *lockedCore
	saved int64 // the value of timeKey; only save uses it
}

// now returns the present time. Error: partition.ErrUnavailable, this node does not know it yet.
func (ct *clusterTime) now() (partition.Time, error) {
	ct.core.mu.Lock()
	defer ct.core.mu.Unlock()
	now := ct.core.core.Time(ct.core.clock())
	if now == 0 {
		return 0, fmt.Errorf("%w: the primary has yet to learn the cluster's clock", partition.ErrUnavailable)
	}
	return now, nil
}

// setTTL sets how long the value that was read still lives. Errors: replica.ErrExpired;
// partition.ErrUnavailable.
func (ct *clusterTime) setTTL(res *partition.Result) error {
	if res.Record.Expires == 0 {
		return nil
	}
	now, err := ct.now()
	if err == nil && now >= res.Record.Expires {
		err = replica.ErrExpired
	}
	res.TTL = now.Until(res.Record.Expires)
	return err
}

// ahead returns by how many microseconds the cluster's time is ahead of this machine's time of day, as far as
// this node knows.
func (ct *clusterTime) ahead() int64 {
	if now, err := ct.now(); err == nil {
		return int64(now) - ct.cfg.TrustedWallClock().UnixMicro()
	}
	ahead, _ := savedAhead(ct.cfg.Store) // 0 is as good as an unreadable value
	return ahead
}

// savedAhead returns the value of timeKey in the store.
func savedAhead(s *storage.Store) (int64, error) {
	text, found, err := s.Meta(timeKey)
	if err != nil || !found {
		return 0, err
	}
	ahead, err := strconv.ParseInt(string(text), 10, 64)
	if err != nil {
		return 0, fmt.Errorf("%w: the cluster's time is %q", storage.ErrCorrupt, text)
	}
	return ahead, nil
}

// save stores by how much the cluster's time, now, is ahead of the time of day. If the time of day was set,
// the old value may still be right.
func (ct *clusterTime) save(now partition.Time) {
	timeOfDay := ct.cfg.TrustedWallClock().UnixMicro()
	ahead := int64(now) - timeOfDay
	if max(ahead-ct.saved, ct.saved-ahead) <= timeError {
		return
	}
	set := false
	ct.core.do(func(core *replica.Node, now health.Instant) {
		set = core.WallClockSet(partition.Time(timeOfDay+ct.saved-timeError), now)
	})
	if set {
		return
	}
	text := strconv.AppendInt(nil, ahead, 10)
	if ct.cfg.Store.SetMeta(map[string][]byte{timeKey: text}) == nil { // if the store has failed, the process ends
		ct.saved = ahead
	}
}
