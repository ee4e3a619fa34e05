package client

import (
	"context"
	"iter"
	"maps"
	"sync"

	"pipelinedht/httpapi/record"
)

// Follow maintains a map of all keys that start with prefix. It yields the map once it is loaded, and again after
// changes. Each iteration includes all changes received so far, so a slow loop skips intermediate states instead of
// falling behind. Follow reuses the map: do not modify it, and copy it if you need to keep it.
//
// Follow handles failures, reports its status (see WithWatchStatus) and ends in the same way as Watch.
func (c *Client) Follow(ctx context.Context, prefix string) iter.Seq2[map[string]record.Record, error] {
	return func(yield func(map[string]record.Record, error) bool) {
		var watching sync.WaitGroup
		defer watching.Wait()
		ctx, cancel := context.WithCancel(ctx)
		defer cancel()

		f := newFollower()
		watching.Go(func() { f.run(c.watch(ctx, Watching{Prefix: prefix}, f.report, nil)) })

		records := make(map[string]record.Record)
		status := c.newWatchStatus(ctx)
		isFirst := true
		for news := range f.unread {
			if news.wait != nil {
				status.report(news.wait)
			}
			if news.changes != nil {
				hasChanged := news.changes.applyTo(records)
				if (hasChanged || isFirst) && !yield(records, nil) {
					return
				}
				isFirst = false
			}
			status.report(news.wait)
		}
		yield(nil, f.err)
	}
}

// followerNews is what has happened to a watch since Follow's last iteration.
type followerNews struct {
	changes changeSet // nil if only the status has changed
	wait    error     // why the watch is not current after these changes; nil if it is
}

// changeSet has the latest record of each changed key, or nil if the key was deleted.
type changeSet map[string]*record.Record

// applyTo applies the changes to records, and reports whether anything changed. A resumed watch may repeat events,
// which change nothing, so applyTo removes those from the set.
func (changes changeSet) applyTo(records map[string]record.Record) (hasChanged bool) {
	for key, latest := range changes {
		old, existed := records[key]
		isChange := existed
		if latest == nil {
			delete(records, key)
		} else {
			records[key] = *latest
			isChange = !existed || old.Version != latest.Version
		}

		if !isChange {
			delete(changes, key)
		}
	}
	return len(changes) > 0
}

// follower groups the events of a watch into sets of changes. It holds changes back during the initial load and after a
// reset, so that Follow and Cache never show a partly loaded map.
type follower struct {
	unread chan followerNews // holds at most one item, into which later ones are merged
	err    error             // why unread was closed

	staged     changeSet      // changes held back until isComplete
	partitions map[string]int // the partition of each existing key
	wait       error          // why the watch is not current; nil if it is
	isComplete bool           // there was an EventSynced, and no EventReset since
}

func newFollower() *follower {
	return &follower{unread: make(chan followerNews, 1), staged: make(changeSet), partitions: make(map[string]int)}
}

func (f *follower) run(events iter.Seq2[record.Event, error]) {
	defer close(f.unread)
	for e, err := range events {
		if err != nil {
			f.err = err
			return
		}

		f.stage(&e)
		if changes := f.take(); changes != nil {
			f.publish(changes)
		}
	}
}

// take removes and returns the staged changes. It returns nil while they must be held back.
func (f *follower) take() (changes changeSet) {
	if f.isComplete {
		changes, f.staged = f.staged, make(changeSet)
	}
	return changes
}

func (f *follower) stage(e *record.Event) {
	switch e.Kind {
	case record.EventPut:
		f.staged[e.Key] = &e.Record
		f.partitions[e.Key] = e.Partition
	case record.EventDelete:
		f.stageDelete(e.Key)
	case record.EventReset: // keys that still exist are resent before the next EventSynced
		f.isComplete = false
		for key, p := range f.partitions {
			if e.Partition < 0 || e.Partition == p {
				f.stageDelete(key)
			}
		}
	case record.EventSynced:
		f.isComplete = true
	}
}

func (f *follower) stageDelete(key string) {
	f.staged[key] = nil
	delete(f.partitions, key)
}

// report is like watchStatus.report. Follow passes the status on to the program once its loop has seen the changes before it.
func (f *follower) report(reason error) {
	f.wait = reason
	f.publish(nil)
}

// publish sends changes and the status to f.unread. It never blocks, because it is the only sender and empties the channel
// first.
func (f *follower) publish(changes changeSet) {
	select {
	case earlier := <-f.unread:
		if earlier.changes != nil {
			maps.Copy(earlier.changes, changes)
			changes = earlier.changes
		}
	default:
	}

	f.unread <- followerNews{changes, f.wait}
}
