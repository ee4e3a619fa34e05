//go:build e2e

package sdk_test

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"strings"
	"sync"
	"testing"
	"time"

	"pipelinedht/tests/harness"
)

const (
	followedPrefix = "flags/"
	// permanentKey exists throughout a cluster's life, so a follower that lacks it shows another cluster's keys.
	permanentKey = followedPrefix + "permanent"

	// maxStale is the limit of the tests' caches.
	maxStale = time.Second
	// maxCacheAge is how long a cache may return old values. It allows 45 s for noticing an outage, and 10 s for the report to
	// reach the test on a busy machine.
	maxCacheAge = maxStale + 55*time.Second
)

// follower is what a program knows from one watch. It checks the rules that hold at every moment (P26).
type follower struct {
	name     string
	isDirect bool // it has the nodes' addresses, and not the balancer's
	isText   bool // it reads dht watch, which prints neither resets nor checkpoints
	isCache  bool // it keeps reading a cache, and counts as told while the reads fail
	mayReset bool // it may move to a node of an older release, which resets it

	mu         sync.Mutex
	state      map[string]string
	partitions map[string]int
	stale      map[string]bool // the keys that have not come again since a reset
	isComplete bool            // state has all keys
	isWaiting  bool            // the program has been told that the watch is not current
	waits      int             // how often it has been told
	resets     int
	due        map[string]string // if not nil, the state that the follower must have whenever it becomes current
	lastText   string            // the last message on standard error
	end        string            // the error that has ended the watch
	violation  error
	log        []string
}

// trackLine is a result of a driver's call "track" or "cache".
type trackLine struct {
	Kind       string // state, wait, current, or that of an event
	Key, Value string
	Partition  *int
	State      map[string]string
}

// startFollower runs a client's follow, or its watch if events is set.
func startFollower(t *testing.T, d *driver, addresses []string, events bool) *follower {
	t.Helper()
	f := &follower{name: fmt.Sprintf("%s at %v (events: %v)", d.language, addresses, events), isText: d.language == "cli"}
	return f.listen(t, d.start(t, target{Nodes: addresses}, "track", args{"prefix": followedPrefix, "events": events}))
}

// startCache opens a client's cache, and keeps reading it.
func startCache(t *testing.T, d *driver, addresses []string) *follower {
	t.Helper()
	f := &follower{name: fmt.Sprintf("the cache of %s at %v", d.language, addresses), isCache: true}
	return f.listen(t, d.start(t, target{Nodes: addresses}, "cache", args{"prefix": followedPrefix, "maxStale": maxStale.Seconds()}))
}

// listen passes the results of a call to f until the test ends, and returns f.
func (f *follower) listen(t *testing.T, c *call) *follower {
	f.state, f.partitions, f.stale = make(map[string]string), make(map[string]int), make(map[string]bool)
	go func() {
		for {
			select {
			case line := <-c.lines:
				f.receive(line)
			case <-t.Context().Done():
				return
			}
		}
	}()
	return f
}

func (f *follower) receive(line driverLine) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if line.End != nil {
		f.end = cmp.Or(*line.End, "without an error") + f.lastText
		return
	}

	f.log = append(f.log, time.Now().Format("15:04:05.000 ")+string(line.Value))
	parsed, err := f.parse(line.Value)
	if err == nil {
		err = f.apply(parsed)
	}
	f.violation = cmp.Or(f.violation, err)
}

func (f *follower) parse(value json.RawMessage) (line trackLine, err error) {
	if !f.isText {
		err = json.Unmarshal(value, &line)
		return line, err
	}

	var text string
	if err := json.Unmarshal(value, &text); err != nil {
		return line, err
	}
	switch fields := append(strings.Split(text, "\t"), ""); {
	case len(fields) > 2:
		f.isComplete = true
		return trackLine{Kind: fields[0], Key: fields[1], Value: fields[2]}, nil
	case strings.Contains(text, "the watch is not current"), strings.Contains(text, "retrying for up to a minute"):
		return trackLine{Kind: "wait"}, nil
	case strings.Contains(text, "the watch is current again"):
		return trackLine{Kind: "current"}, nil
	}
	f.lastText = text
	return line, nil
}

func (f *follower) apply(line trackLine) error {
	partition := -1
	if line.Partition != nil {
		partition = *line.Partition
	}

	hadPermanentKey := f.state[permanentKey] != ""
	switch line.Kind {
	case "wait", "current":
		return f.changeStatus(line.Kind == "wait")
	case "state":
		f.state, f.isComplete = line.State, true
	case "put":
		f.state[line.Key], f.partitions[line.Key] = line.Value, partition
		delete(f.stale, line.Key)
	case "delete":
		delete(f.state, line.Key)
	case "reset":
		f.resets++
		f.isComplete = false
		for key := range f.state {
			f.stale[key] = f.stale[key] || partition < 0 || partition == f.partitions[key]
		}
	case "synced":
		maps.DeleteFunc(f.state, func(key, _ string) bool { return f.stale[key] })
		clear(f.stale)
		f.isComplete = true
	}

	if hadPermanentKey && f.state[permanentKey] == "" {
		return fmt.Errorf("it shows %v, which lacks %s", f.state, permanentKey)
	}
	return nil
}

func (f *follower) changeStatus(isWaiting bool) error {
	if isWaiting == f.isWaiting {
		return errors.New("its callbacks do not alternate")
	}
	f.isWaiting = isWaiting
	if isWaiting {
		f.waits++
	}
	if !isWaiting && f.due != nil && !maps.Equal(f.state, f.due) {
		return fmt.Errorf("it claims to be current with %v, want %v", f.state, f.due)
	}
	return nil
}

// setDue sets the state that the follower must have whenever it becomes current, or no such state for nil.
func (f *follower) setDue(state map[string]string) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.due = maps.Clone(state)
}

func (f *follower) resetCount() int {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.resets
}

// await waits until check accepts the follower. It fails at once if the follower has broken a rule.
func (f *follower) await(t *testing.T, what string, check func() error) {
	t.Helper()
	const generous = 150 * time.Second // a watch may take a minute to give up on its cluster
	err := harness.PollEvery(20*time.Millisecond, generous, func() error {
		f.mu.Lock()
		defer f.mu.Unlock()
		if f.violation != nil {
			return harness.Permanent(f.violation)
		}
		err := check()
		if err != nil && f.end != "" {
			return harness.Permanent(fmt.Errorf("it has ended: %s", f.end))
		}
		return err
	})

	if err != nil {
		f.mu.Lock()
		defer f.mu.Unlock()
		t.Fatalf("%s: want that it %s: %v\n%s", f.name, what, err, strings.Join(f.log[max(0, len(f.log)-12):], "\n"))
	}
}

// The following checks are for await, which holds f.mu.

func (f *follower) checkTold() error {
	if !f.isWaiting || f.end != "" {
		return errors.New("it believes that it is current")
	}
	return nil
}

func (f *follower) checkCurrent(want map[string]string) error {
	if f.isWaiting || !f.isComplete || f.end != "" || !maps.Equal(f.state, want) {
		return fmt.Errorf("it has %v (waiting: %v, complete: %v), want %v", f.state, f.isWaiting, f.isComplete, want)
	}
	return nil
}

// limitAge takes the result of a check that should have passed from the given time on. It makes a failure final if a cache
// has returned values for too long since then.
func (f *follower) limitAge(err error, since time.Time) error {
	if age := time.Since(since); err != nil && f.isCache && !f.isWaiting && age > maxCacheAge {
		return harness.Permanent(fmt.Errorf("its reads still succeed after %v: %w", age.Round(time.Second), err))
	}
	return err
}

func (f *follower) checkNeverFailed() error {
	if f.waits > 1 { // the first wait is for the loading
		return harness.Permanent(errors.New("a read has failed"))
	}
	return f.checkCurrent(map[string]string{permanentKey: "on"})
}

func (f *follower) checkEndedByOtherCluster() error {
	if f.isCache { // its program sees only that the reads fail
		return f.checkTold()
	}
	if !strings.Contains(f.end, "code wrong_cluster") && !(f.isText && strings.Contains(f.end, "another cluster")) {
		return errors.New("it still runs")
	}
	return nil
}
