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
// The store has the time when the node last ran, to within saveEvery. Since the start, the clock that
// never jumps (steady) tells how much time has passed. The sum of both is the least time, because it
// cannot be earlier now. The machine's time of day is
//
//	before the least time      wrong: the least time counts in its place
//	up to longestStop after it right
//	later                      right, unless the machine has just started, or the clock was just set: the node was off for long
//
// If the time of day goes back, that may be right, too, as it was wrong before. It counts after settingTime.
type Clock struct {
	timeOfDay func() time.Time
	steady    func() time.Duration
	// believed is what the machine said when it was believed last, in nanoseconds since 1970. 0: Now must judge.
	believed atomic.Int64

	mu    sync.Mutex
	known bool          // least was learned; otherwise it is Earliest, which every node knows
	least time.Time     // at the steady time at
	at    time.Duration //
	said  time.Time     // what the machine has said last, at the steady time read
	read  time.Duration
	since time.Duration // when its time of day was last set, or the node was started
	// setBack is true if it was set back last. Then the time cannot be later than the node believes.
	setBack bool
	// outvoted is true if this clock is far ahead of all other nodes. Then it must be set to count again.
	outvoted bool
	// waits is true until AwaitSetting has ended. Until then the node may know only when it ran last.
	waits bool
}

const (
	// metaKey is where the store's metadata has the time, in microseconds since 1970.
	metaKey = "clock"
	// saveEvery is how often it is written. Where the clock is never set, locks may live longer by that.
	saveEvery = time.Minute
	// judgeEvery is how long a time that is believed counts for those that follow it.
	judgeEvery = 10 * time.Millisecond
	// longestStop is how long a node may have been off while its machine's clock is still believed at once.
	longestStop = 30 * 24 * time.Hour
	// settingTime is how long a clock that was set must go on without a jump to be believed.
	settingTime = 10 * time.Minute
	// bootingTime is how long after its machine's start a node waits while the clock must be wrong. pollPause
	// is about how often it looks.
	bootingTime, pollPause = 2 * time.Minute, 200 * time.Millisecond
	// comparePause is about how long a node waits before it asks the others for their time again.
	comparePause = time.Second
	// versionsAhead is how far versions may be ahead of the time, as after a restore.
	versionsAhead = 48 * time.Hour
)

// Earliest is before the first node ran. A clock that says less is wrong. Tests in simulated time change it.
var Earliest = time.Date(2020, time.January, 1, 0, 0, 0, 0, time.UTC)

// New returns a clock that knows nothing but what the machine says. steady is a clock that never jumps, and
// tells how long ago the machine was started.
func New(timeOfDay func() time.Time, steady func() time.Duration) *Clock {
	now := steady()
	return &Clock{timeOfDay: timeOfDay, steady: steady, least: Earliest, at: now, said: timeOfDay(), read: now, since: now, waits: true}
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
		c.learn(time.UnixMicro(micros))
		return nil
	}
	copies, err := store.Replicas(generation)
	if err != nil {
		return fmt.Errorf("read the versions in the replicas: %w", err)
	}
	var highest partition.Stamp
	for _, copy := range copies {
		highest = max(highest, copy.Position.Stamp)
	}
	if last := time.UnixMicro(int64(highest)); c.timeOfDay().Before(last.Add(-versionsAhead)) {
		c.learn(last)
	}
	return nil
}

// learn notes that it is later than t.
func (c *Clock) learn(t time.Time) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if t.After(c.least) {
		c.known, c.least, c.at = true, t, c.steady()
		c.believed.Store(0)
	}
}

// Now returns the time of day. Every write asks for it, and reading the steady clock takes a system call. So
// Now judges only a hundred times a second.
func (c *Clock) Now() time.Time {
	t := c.timeOfDay()
	if passed := t.UnixNano() - c.believed.Load(); passed < 0 || passed >= int64(judgeEvery) {
		t, _ = c.judge()
	}
	return t
}

// judge returns the time of day, and whether that is what the machine says.
func (c *Clock) judge() (t time.Time, believed bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	said, now := c.timeOfDay(), c.steady()
	passed := now - c.read
	if step := said.Sub(c.said) - passed; step.Abs() > time.Second+passed/8 { // two clocks do not run at quite the same speed
		c.since, c.setBack = now, step < 0
	}
	c.said, c.read = said, now
	least := c.least.Add(now - c.at)
	isLikely := !said.Before(least.Add(-time.Second-passed/8)) && (!c.known || said.Before(least.Add(longestStop)))
	if said.Before(Earliest) || !isLikely && (c.outvoted || now-c.since < settingTime) {
		return least, false
	}
	c.known, c.least, c.at, c.outvoted = true, said, now, false
	c.believed.Store(said.UnixNano())
	return said, true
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
func (c *Clock) AwaitSetting(ctx context.Context, log *slog.Logger, notice func(why string)) {
	t, believed := c.judge()
	if !believed && c.steady() < bootingTime {
		why := fmt.Sprintf("the wall clock says %s, but the time is about %s: the node waits up to %v for the clock to be set",
			c.timeOfDay().UTC().Format(time.DateTime), t.UTC().Format(time.DateTime), bootingTime)
		log.Warn(why)
		notice(why)
	}
	for !believed && !c.wasSetBack() && c.steady() < bootingTime && Pause(ctx, pollPause) == nil {
		_, believed = c.judge()
	}
	c.learn(c.timeOfDay()) // if it is later than all that is known, the node was off for a long time
	c.mu.Lock()
	defer c.mu.Unlock()
	c.waits = false
}

func (c *Clock) wasSetBack() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.setBack
}

// IsWaiting reports whether the node still waits for its clock, so that others must not go by its time.
func (c *Clock) IsWaiting() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.waits
}

// Compare checks the clock against the clocks of the other nodes. Without this check, one node whose clock is
// years ahead would lift the versions of all keys by years. ask returns the latest time that another node
// has, or 0, and whether every node that runs has told its time.
//
// Compare decides only when all have. Example: all nodes start after a power loss. The first one to answer
// may be the only one whose clock is wrong.
func (c *Clock) Compare(ctx context.Context, log *slog.Logger, ask func(context.Context) (latest partition.Stamp, all bool)) {
	latest, all := ask(ctx)
	for begun := c.steady(); !all; latest, all = ask(ctx) {
		if c.steady()-begun > bootingTime || Pause(ctx, comparePause) != nil {
			return
		}
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if t := time.UnixMicro(int64(latest)); latest != 0 && c.timeOfDay().After(t.Add(longestStop)) {
		log.Warn("this node's wall clock is far ahead of all other nodes: correct it", "others", t.UTC().Format(time.DateTime))
		c.known, c.least, c.at, c.outvoted = true, t, c.steady(), true
		c.believed.Store(0)
	}
}

// Keep saves the time, until ctx ends.
func (c *Clock) Keep(ctx context.Context, store *storage.Store) {
	ticker := time.NewTicker(saveEvery)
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
