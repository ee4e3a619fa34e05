// Package clock tells a node the time of day, though its machine's clock may be wrong.
package clock

import (
	"context"
	"fmt"
	"log/slog"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"pipelinedht/partition"
	"pipelinedht/partition/storage"
)

// Clock is the machine's time of day, as far as it can be believed. A machine without a battery starts in
// 1970, or where it stopped, and one with a bad battery starts at any time. NTP mends that seconds or minutes
// later. If the node believed such a clock at once, locks would live for years after a stop of all nodes, or
// end too early. And versions would not tell which of two writes is the later one.
//
// The store has the time when the node last ran, to within saveInterval. Since the start, the clock that
// never jumps (steady) tells how much time has passed. The sum of both is the least time, because it
// cannot be earlier now. The machine's time of day is
//
//	before the least time      wrong: the least time counts in its place
//	up to maxDowntime after it right
//	later                      right, unless the machine has just started, or the clock was just set: the node was off for long
//
// If the time of day goes back, that may be right, too, as it was wrong before. It counts after probation.
type Clock struct {
	rawWall   func() time.Time
	monotonic func() time.Duration
	// lastTrusted is what the machine said when it was believed last, in nanoseconds since 1970. 0: Now must judge.
	lastTrusted atomic.Int64

	mu        sync.Mutex
	known     bool          // least was learned; otherwise it is Earliest, which every node knows
	floor     time.Time     // at the steady time at
	floorAt   time.Duration //
	lastRaw   time.Time     // what the machine has said last, at the steady time read
	lastRawAt time.Duration
	steppedAt time.Duration // when its time of day was last set, or the node was started
	// steppedBack is true if it was set back last. Then the time cannot be later than the node believes.
	steppedBack bool
	// outvoted is true if this clock is far ahead of all other nodes. Then it must be set to count again.
	outvoted bool
	// waiting is true until AwaitSetting has ended. Until then the node may know only when it ran last.
	waiting bool
}

const (
	// metaKey is where the store's metadata has the time, in microseconds since 1970.
	metaKey = "clock"
	// saveInterval is how often it is written. Where the clock is never set, locks may live longer by that.
	saveInterval = time.Minute
	// evaluateInterval is how long a time that is believed counts for those that follow it.
	evaluateInterval = 10 * time.Millisecond
	// maxDowntime is how long a node may have been off while its machine's clock is still believed at once.
	maxDowntime = 30 * 24 * time.Hour
	// probation is how long a clock that was set must go on without a jump to be believed.
	probation = 10 * time.Minute
	// bootWindow is how long after its machine's start a node waits while the clock must be wrong. pollInterval
	// is about how often it looks.
	bootWindow, pollInterval = 2 * time.Minute, 200 * time.Millisecond
	// compareInterval is about how long a node waits before it asks the others for their time again.
	compareInterval = time.Second
	// maxVersionLead is how far versions may be ahead of the time, as after a restore.
	maxVersionLead = 48 * time.Hour
)

// Earliest is before the first node ran. A clock that says less is wrong. Tests in simulated time change it.
var Earliest = time.Date(2020, time.January, 1, 0, 0, 0, 0, time.UTC)

// New returns a clock that knows nothing but what the machine says. steady is a clock that never jumps, and
// tells how long ago the machine was started.
func New(rawWall func() time.Time, monotonic func() time.Duration) *Clock {
	now := monotonic()
	return &Clock{rawWall: rawWall, monotonic: monotonic, floor: Earliest, floorAt: now, lastRaw: rawWall(), lastRawAt: now, steppedAt: now, waiting: true}
}

// Open reads from the store which time has certainly passed. Revision 5222bae has not saved it, but versions
// are times, too. generation has the node's copies.
func (c *Clock) Open(store *storage.Store, generation storage.Generation) error {
	text, found, err := store.Meta(metaKey)
	if err != nil {
		return fmt.Errorf("read when the node ran last: %w", err)
	}
	if found {
		micros, err := strconv.ParseInt(string(text), 10, 64)
		if err != nil {
			return fmt.Errorf("%w: the node ran last at %q", storage.ErrCorrupt, text)
		}
		c.raiseFloor(time.UnixMicro(micros))
		return nil
	}
	replicas, err := store.Replicas(generation)
	if err != nil {
		return fmt.Errorf("read the versions in the replicas: %w", err)
	}
	var highest partition.Stamp
	for _, replica := range replicas {
		highest = max(highest, replica.Position.Stamp)
	}
	if last := time.UnixMicro(int64(highest)); c.rawWall().Before(last.Add(-maxVersionLead)) {
		c.raiseFloor(last)
	}
	return nil
}

// raiseFloor notes that it is later than t.
func (c *Clock) raiseFloor(t time.Time) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if t.After(c.floor) {
		c.known, c.floor, c.floorAt = true, t, c.monotonic()
		c.lastTrusted.Store(0)
	}
}

// Now returns the time of day. Every write asks for it, and reading the steady clock takes a system call. So
// Now judges only a hundred times a second.
func (c *Clock) Now() time.Time {
	t := c.rawWall()
	if elapsed := t.UnixNano() - c.lastTrusted.Load(); elapsed < 0 || elapsed >= int64(evaluateInterval) {
		t, _ = c.evaluate()
	}
	return t
}

// evaluate returns the time of day, and whether that is what the machine says.
func (c *Clock) evaluate() (t time.Time, trusted bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	raw, now := c.rawWall(), c.monotonic()
	elapsed := now - c.lastRawAt
	if step := raw.Sub(c.lastRaw) - elapsed; step.Abs() > time.Second+elapsed/8 { // two clocks do not run at quite the same speed
		c.steppedAt, c.steppedBack = now, step < 0
	}
	c.lastRaw, c.lastRawAt = raw, now
	floor := c.floor.Add(now - c.floorAt)
	plausible := !raw.Before(floor.Add(-time.Second-elapsed/8)) && (!c.known || raw.Before(floor.Add(maxDowntime)))
	if raw.Before(Earliest) || !plausible && (c.outvoted || now-c.steppedAt < probation) {
		return floor, false
	}
	c.known, c.floor, c.floorAt, c.outvoted = true, raw, now, false
	c.lastTrusted.Store(raw.UnixNano())
	return raw, true
}

// IsKnown reports whether the clock was ever believed, or the store has told when the node ran last.
func (c *Clock) IsKnown() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.known
}

// AwaitSetting waits until a clock that must be wrong is set, if the machine has just started. What is
// written before that would end too early once the clock is set. If the clock is set back, nothing ends too
// early, whether it is believed or not. notice gets the reason before the node waits.
func (c *Clock) AwaitSetting(ctx context.Context, log *slog.Logger, onWait func(reason string)) {
	t, trusted := c.evaluate()
	if !trusted && c.monotonic() < bootWindow {
		reason := fmt.Sprintf("the wall clock says %s, but the time is about %s: the node waits up to %v for the clock to be set",
			c.rawWall().UTC().Format(time.DateTime), t.UTC().Format(time.DateTime), bootWindow)
		log.Warn(reason)
		onWait(reason)
	}
	for !trusted && !c.wasSteppedBack() && c.monotonic() < bootWindow && Pause(ctx, pollInterval) == nil {
		_, trusted = c.evaluate()
	}
	c.raiseFloor(c.rawWall()) // if it is later than all that is known, the node was off for a long time
	c.mu.Lock()
	defer c.mu.Unlock()
	c.waiting = false
}

func (c *Clock) wasSteppedBack() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.steppedBack
}

// IsWaiting reports whether the node still waits for its clock, so that others must not go by its time.
func (c *Clock) IsWaiting() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.waiting
}

// Compare checks the clock against the clocks of the other nodes. Without this check, one node whose clock is
// years ahead would lift the versions of all keys by years. ask returns the latest time that another node
// has, or 0, and whether every node that runs has told its time.
//
// Compare decides only when all have. Example: all nodes start after a power loss. The first one to answer
// may be the only one whose clock is wrong.
func (c *Clock) Compare(ctx context.Context, log *slog.Logger, queryPeers func(context.Context) (latest partition.Stamp, complete bool)) {
	latest, complete := queryPeers(ctx)
	for start := c.monotonic(); !complete; latest, complete = queryPeers(ctx) {
		if c.monotonic()-start > bootWindow || Pause(ctx, compareInterval) != nil {
			return
		}
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if t := time.UnixMicro(int64(latest)); latest != 0 && c.rawWall().After(t.Add(maxDowntime)) {
		log.Warn("this node's wall clock is far ahead of all other nodes: correct it", "others", t.UTC().Format(time.DateTime))
		c.known, c.floor, c.floorAt, c.outvoted = true, t, c.monotonic(), true
		c.lastTrusted.Store(0)
	}
}

// Keep saves the time, until ctx ends.
func (c *Clock) Keep(ctx context.Context, store *storage.Store) {
	ticker := time.NewTicker(saveInterval)
	defer ticker.Stop()
	for !store.InMemory() {
		text := strconv.AppendInt(nil, c.Now().UnixMicro(), 10)
		if err := store.SetMeta(map[string][]byte{metaKey: text}); err != nil {
			return // the store has failed, which ends the node
		}
		select {
		case <-ticker.C:
		case <-ctx.Done():
			return
		}
	}
}
