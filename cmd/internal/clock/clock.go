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

// Clock is the trusted wall clock, which follows the raw (system) wall clock as long as that is plausible. A machine
// without a clock battery boots in 1970 or at its shutdown time, and a bad battery can give any time. NTP corrects this
// seconds or minutes later. Trusting such a clock would make locks live for years or expire early after a restart of
// all nodes, and versions would not order writes correctly.
//
// Clock keeps a floor, a lower bound on the real time. The floor starts at the time when the node last ran, which is
// stored every saveInterval, and advances with the monotonic clock. Each trusted reading becomes the new floor. The raw
// wall clock is
//
//	below the floor                 not trusted: Now returns the floor
//	up to maxDowntime above it      trusted
//	further ahead                   not trusted: Now returns the floor
//
// The floor itself may be wrong, so there are two exceptions. A raw clock that has not jumped for the probation period
// is trusted, unless it is before Earliest or far ahead of all peers (see Compare). A raw clock that is still far ahead
// when AwaitCorrection returns is trusted too, assuming a long downtime.
type Clock struct {
	rawWall   func() time.Time
	monotonic func() time.Duration
	// lastTrusted is the last trusted reading, in Unix nanoseconds, for the fast path of Now. 0 forces an evaluation.
	lastTrusted atomic.Int64

	mu        sync.Mutex
	known     bool          // false until a saved time, a peer or a trusted reading has set the floor
	floor     time.Time     // the lower bound on the real time, as of floorAt
	floorAt   time.Duration // this and the other fields named ...At are on the monotonic clock
	lastRaw   time.Time     // the raw wall clock at lastRawAt
	lastRawAt time.Duration
	steppedAt time.Duration // when the raw wall clock last jumped, or the node started
	// steppedBack is true if the raw wall clock's last jump was backwards. That ends the wait in AwaitCorrection.
	steppedBack bool
	// isAheadOfPeers is true if the raw wall clock is far ahead of all other nodes. It is not trusted until it is corrected.
	isAheadOfPeers bool
	// waiting is true until AwaitCorrection returns. Until then, Now may be behind by the node's downtime.
	waiting bool
}

const (
	// metaKey is the key of the saved time in the store's metadata. The value is in Unix microseconds.
	metaKey = "clock"
	// saveInterval is how often the time is saved. If the raw wall clock is wrong after a restart and is never
	// corrected, locks may outlive their TTL by this much.
	saveInterval = time.Minute
	// evaluateInterval is how long Now skips the plausibility check after a trusted reading.
	evaluateInterval = 10 * time.Millisecond
	// maxDowntime is how far the system clock may be ahead of the last known time, and still be trusted immediately.
	maxDowntime = 30 * 24 * time.Hour
	// probation is how long an implausible raw wall clock must run without a step to be trusted.
	probation = 10 * time.Minute
	// bootWindow is how long after the machine's boot a node waits for an implausible wall clock to be corrected. It
	// also limits how long Compare waits for the peers' times.
	bootWindow = 2 * time.Minute
	// pollInterval is the mean time between checks for a corrected wall clock.
	pollInterval = 200 * time.Millisecond
	// compareInterval is the mean time between attempts to get the peers' times.
	compareInterval = time.Second
	// maxVersionLead is how far versions may be ahead of the real time, as after a restore.
	maxVersionLead = 48 * time.Hour
)

// Earliest predates the first release, so any earlier clock reading is wrong. Tests in simulated time change it.
var Earliest = time.Date(2020, time.January, 1, 0, 0, 0, 0, time.UTC)

// New returns a Clock whose floor is Earliest. monotonic returns the time since the machine booted.
func New(rawWall func() time.Time, monotonic func() time.Duration) *Clock {
	now := monotonic()
	return &Clock{rawWall: rawWall, monotonic: monotonic, floor: Earliest, floorAt: now, lastRaw: rawWall(), lastRawAt: now, steppedAt: now, waiting: true}
}

// Open loads the time at which the node last ran, as a lower bound on the real time.
//
// Stores written by release 0.2.0 lack that time. Open then uses the highest timestamp in the generation's replicas,
// but only if the system clock is more than maxVersionLead behind that timestamp.
func (c *Clock) Open(store *storage.Store, generation storage.Generation) error {
	text, found, err := store.Meta(metaKey)
	if err != nil {
		return fmt.Errorf("cannot read the time of the node's last run: %w", err)
	}
	if found {
		micros, err := strconv.ParseInt(string(text), 10, 64)
		if err != nil {
			return fmt.Errorf("%w: invalid time of the node's last run: %q", storage.ErrCorrupt, text)
		}
		c.raiseFloor(time.UnixMicro(micros))
		return nil
	}

	replicas, err := store.Replicas(generation)
	if err != nil {
		return fmt.Errorf("cannot read the replicas' latest versions to initialize the clock: %w", err)
	}

	var highest partition.Timestamp
	for _, replica := range replicas {
		highest = max(highest, replica.Position.Timestamp)
	}
	if last := time.UnixMicro(int64(highest)); c.rawWall().Before(last.Add(-maxVersionLead)) {
		c.raiseFloor(last)
	}
	return nil
}

// raiseFloor records that the real time is at least t.
func (c *Clock) raiseFloor(t time.Time) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if t.After(c.floor) {
		c.known = true
		c.floor = t
		c.floorAt = c.monotonic()
		c.lastTrusted.Store(0)
	}
}

// Now returns the trusted wall time. Every write calls it, and reading the monotonic clock takes a system call. So Now
// evaluates a trusted raw clock only once in evaluateInterval.
func (c *Clock) Now() time.Time {
	t := c.rawWall()
	if elapsed := t.UnixNano() - c.lastTrusted.Load(); elapsed < 0 || elapsed >= int64(evaluateInterval) {
		t, _ = c.evaluate()
	}
	return t
}

// evaluate returns the system clock's time and true if that time is trusted. Otherwise it returns the floor, a lower
// bound on the real time, and false.
func (c *Clock) evaluate() (t time.Time, trusted bool) {
	c.mu.Lock()
	defer c.mu.Unlock()

	raw, now := c.rawWall(), c.monotonic()
	elapsed := now - c.lastRawAt
	if step := raw.Sub(c.lastRaw) - elapsed; step.Abs() > time.Second+elapsed/8 { // allow for drift
		c.steppedAt = now
		c.steppedBack = step < 0
	}
	c.lastRaw, c.lastRawAt = raw, now

	floor := c.floor.Add(now - c.floorAt)
	plausible := !raw.Before(floor.Add(-time.Second-elapsed/8)) && (!c.known || raw.Before(floor.Add(maxDowntime)))
	mustBePlausible := c.isAheadOfPeers || now-c.steppedAt < probation
	if raw.Before(Earliest) || (mustBePlausible && !plausible) {
		return floor, false
	}

	c.known = true
	c.floor = raw
	c.floorAt = now
	c.isAheadOfPeers = false
	c.lastTrusted.Store(raw.UnixNano())
	return raw, true
}

// IsKnown reports whether the raw wall clock was ever trusted, or the store has said when the node last ran.
func (c *Clock) IsKnown() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.known
}

// AwaitCorrection waits for an implausible raw wall clock to be corrected, for example by NTP, if the machine has just
// booted. Values written before the correction would expire early. A backward jump also ends the wait, even if the
// clock is still not trusted, because nothing expires early after that. onWait is called with the reason before
// waiting.
func (c *Clock) AwaitCorrection(ctx context.Context, log *slog.Logger, onWait func(reason string)) {
	t, trusted := c.evaluate()
	if !trusted && c.monotonic() < bootWindow {
		reason := fmt.Sprintf("the wall clock says %s, but this node estimates that the time is about %s: waiting up to %v for the clock to be set",
			c.rawWall().UTC().Format(time.DateTime), t.UTC().Format(time.DateTime), bootWindow)
		log.Warn(reason)
		onWait(reason)
	}

	for !trusted && !c.wasSteppedBack() && c.monotonic() < bootWindow && SleepWithJitter(ctx, pollInterval) == nil {
		_, trusted = c.evaluate()
	}

	c.raiseFloor(c.rawWall()) // if the raw clock is still far ahead, assume a long downtime
	c.mu.Lock()
	defer c.mu.Unlock()
	c.waiting = false
}

func (c *Clock) wasSteppedBack() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.steppedBack
}

// IsWaiting returns true until AwaitCorrection has returned. Other nodes must not rely on this node's time until then.
func (c *Clock) IsWaiting() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.waiting
}

// Compare distrusts the raw wall clock if it is far ahead of all other nodes. Otherwise one node whose clock is years
// ahead would raise the versions of all keys by years. queryPeers returns the latest time of any other node, or 0, and
// whether every running node has reported its time.
//
// Compare waits for all running nodes, because after a cluster-wide power loss, the first node to respond may be the
// only one with a wrong clock.
func (c *Clock) Compare(ctx context.Context, log *slog.Logger, queryPeers func(context.Context) (latest partition.Timestamp, complete bool)) {
	latest, complete := queryPeers(ctx)
	for start := c.monotonic(); !complete; latest, complete = queryPeers(ctx) {
		if c.monotonic()-start > bootWindow || SleepWithJitter(ctx, compareInterval) != nil {
			return
		}
	}

	c.mu.Lock()
	defer c.mu.Unlock()
	if t := time.UnixMicro(int64(latest)); latest != 0 && c.rawWall().After(t.Add(maxDowntime)) {
		log.Warn("this node's wall clock is far ahead of all other nodes: correct it", "others", t.UTC().Format(time.DateTime))
		c.known = true
		c.floor = t
		c.floorAt = c.monotonic()
		c.isAheadOfPeers = true
		c.lastTrusted.Store(0)
	}
}

// SavePeriodically stores the current time every saveInterval until ctx is cancelled, so that the next start has a
// lower bound on the real time.
func (c *Clock) SavePeriodically(ctx context.Context, store *storage.Store) {
	ticker := time.NewTicker(saveInterval)
	defer ticker.Stop()

	for !store.InMemory() {
		text := strconv.AppendInt(nil, c.Now().UnixMicro(), 10)
		if err := store.SetMeta(map[string][]byte{metaKey: text}); err != nil {
			return // the store has failed, which stops the node
		}

		select {
		case <-ticker.C:
		case <-ctx.Done():
			return
		}
	}
}
