package host

import (
	"context"
	"fmt"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"pipelinedht/partition"
)

// followCheckpoints runs a changefeed for some time, and calls f with each event and the moment that its AsOf names.
func followCheckpoints(t *testing.T, through *Host, d time.Duration, f func(e *partition.Event, asOf time.Time)) {
	ctx, cancel := context.WithTimeout(t.Context(), d)
	defer cancel()
	start := time.Now()
	err := through.Changefeed(ctx, partition.Changefeed{FromNow: true}, func(events []partition.Event) error {
		for i := range events {
			f(&events[i], start.Add(events[i].AsOf))
		}
		return nil
	})
	if ctx.Err() == nil {
		t.Errorf("the changefeed has ended: %v", err)
	}
}

func TestCheckpointIsDatedNoLaterThanFirstWriteThatItLacks(t *testing.T) {
	for name, c := range map[string]struct {
		writeEvery, readTime time.Duration
		valueBytes           int
		keepsUp              bool
	}{
		"rare writes":       {writeEvery: 77 * time.Second, keepsUp: true},
		"frequent writes":   {writeEvery: 300 * time.Millisecond, keepsUp: true},
		"slow client":       {writeEvery: 300 * time.Millisecond, readTime: 400 * time.Millisecond},
		"partial responses": {writeEvery: 300 * time.Millisecond, readTime: 400 * time.Millisecond, valueBytes: 3000},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				const duration = 4 * time.Minute
				w := newWorld(t, shape{partitions: 4, replicas: 1, nodes: 3})
				defer w.close()
				w.shared.place(func(p int) []id { return []id{id(p%3 + 1)} })
				w.waitUntilPlaced(10 * time.Second)

				var acknowledged sync.Map // the time of each key
				var others sync.WaitGroup
				defer others.Wait()
				others.Go(func() { followCheckpoints(t, w.node(1).Host, duration, func(*partition.Event, time.Time) {}) })
				time.Sleep(38 * time.Second) // the polls are older than the checked changefeed, and timestamps close at other times

				others.Go(func() {
					for i := range int(duration / c.writeEvery) {
						time.Sleep(c.writeEvery)
						w.put(2, fmt.Sprint(i), strings.Repeat("v", c.valueBytes))
						acknowledged.Store(fmt.Sprint(i), time.Now())
					}
				})

				received := make(map[string]bool)
				var last time.Time
				followCheckpoints(t, w.node(1).Host, duration, func(e *partition.Event, asOf time.Time) {
					if e.Kind != partition.EventSynced {
						received[string(e.Item.Key)] = true
						time.Sleep(c.readTime)
						return
					}

					last = asOf
					if age := time.Since(asOf); c.keepsUp && age > 21*time.Second {
						t.Errorf("a checkpoint is %v old", age)
					}
					for key, at := range acknowledged.Range {
						if at.(time.Time).Before(asOf) && !received[key.(string)] {
							t.Errorf("the write of %s is missing, although it is %v older than the checkpoint", key, asOf.Sub(at.(time.Time)))
							break
						}
					}
				})
				if c.valueBytes == 0 && time.Since(last) > duration*3/4 {
					t.Errorf("the last checkpoint is %v old", time.Since(last))
				}
			})
		})
	}
}

func TestDateOfCheckpointsStandsStillWhilePartitionIsUnreachable(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, shape{partitions: 2, replicas: 1, nodes: 2})
		defer w.close()
		w.shared.place(func(p int) []id { return []id{id(p + 1)} })
		w.waitUntilPlaced(10 * time.Second)

		cutAt := time.Now().Add(40 * time.Second)
		time.AfterFunc(time.Until(cutAt), func() { w.net.cut(2, true) })
		var dates []time.Time
		followCheckpoints(t, w.node(1).Host, 100*time.Second, func(_ *partition.Event, asOf time.Time) { dates = append(dates, asOf) })

		if last := dates[len(dates)-1]; last.After(cutAt) || cutAt.Sub(last) > 20*time.Second || !last.Equal(dates[len(dates)-3]) {
			t.Errorf("got the dates %v, want them to stop just before %v", dates, cutAt)
		}
	})
}
