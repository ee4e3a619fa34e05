package router

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"pipelinedht/partition"
	"pipelinedht/partition/rpc"
)

// follower follows the backlog of one partition, which the test fills.
type follower struct {
	*subscription
	fetched partitionState // of the shared feed
}

func newFollower() *follower {
	return &follower{fetched: partitionState{wanted: true}, subscription: &subscription{
		feed:  &sharedFeed{backlog: newBacklog(1)},
		own:   &poller{parts: make([]partitionState, 1), confirmed: make(chan struct{}, 1)},
		place: place{stage: following, next: 1, owed: make([]updateID, 1)},
	}}
}

// fetch appends an update for the next entry, whose sequence is also its closed timestamp.
func (f *follower) fetch(e partition.Event) {
	seq := f.fetched.cursor.Entry.Seq + 1
	f.fetched.cursor = rpc.Cursor{Kind: rpc.AfterEntry, Entry: partition.EntryID{Term: 1, Seq: seq}}
	f.feed.backlog.append([]partition.Event{e}, []partitionState{f.fetched}, partition.Stamp(seq), 2)
}

func (f *follower) fetchPut(key string, size int) {
	item := partition.Listed{Key: []byte(key), Record: partition.Record{Value: make([]byte, size)}, TTL: time.Minute}
	f.fetch(partition.Event{Kind: partition.EventPut, Item: item})
}

func (f *follower) expectTake(t *testing.T, want string) {
	t.Helper()
	events, _ := f.take()
	var keys []string
	for _, e := range events {
		keys = append(keys, string(e.Item.Key))
	}

	got := fmt.Sprintf("%v cursor %d checkpoint %d", keys, f.own.parts[0].cursor.Entry.Seq, f.closed)
	if !f.isFollowing() {
		got += " alone"
	}
	if got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}

func TestCursorAndCheckpointDoNotPassSkippedEvent(t *testing.T) {
	f := newFollower()
	f.fetchPut("a", 1)
	f.fetchPut("b", 40<<10)
	f.fetchPut("a", 40<<10)

	f.expectTake(t, "[b] cursor 0 checkpoint 0")
	f.expectTake(t, "[a] cursor 3 checkpoint 3")
}

func TestBacklogStaysBoundedBehindStalledReader(t *testing.T) {
	f := newFollower()
	for i := range 1000 {
		f.fetchPut(fmt.Sprint(i), 10<<10)
	}

	b := f.feed.backlog
	if len(b.updates) > 14 || len(b.latest) > 14 {
		t.Errorf("the backlog of two readers has %d updates and %d keys of 10 KiB", len(b.updates), len(b.latest))
	}
	f.expectTake(t, "[] cursor 0 checkpoint 0 alone")
}

func TestResetSendsReaderBackToItsOwnPolls(t *testing.T) {
	f := newFollower()
	f.fetchPut("a", 1)
	f.expectTake(t, "[a] cursor 1 checkpoint 1")

	f.fetch(partition.Event{Kind: partition.EventReset})
	f.fetchPut("b", 1)
	f.expectTake(t, "[] cursor 1 checkpoint 1 alone")
}

func TestEventWaitsForFeedToPassLastReadButNotForEver(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFollower()
		f.since = 5
		f.fetchPut("a", 1)
		f.expectTake(t, "[] cursor 0 checkpoint 0")

		f.fetched.polledAt = 6
		f.fetchPut("b", 1)
		f.expectTake(t, "[a b] cursor 2 checkpoint 2")

		f.since = 7
		f.fetchPut("c", 1)
		f.expectTake(t, "[] cursor 2 checkpoint 2")
		<-f.own.confirmed
		f.expectTake(t, "[] cursor 2 checkpoint 2 alone")
	})
}

func TestTTLRunsDownInBacklog(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFollower()
		f.fetchPut("expired", 1)
		time.Sleep(50 * time.Second)
		f.fetchPut("live", 1)
		time.Sleep(20 * time.Second)

		events, _ := f.take()
		if events[0].Item.TTL != time.Millisecond || events[1].Item.TTL != 40*time.Second {
			t.Errorf("got the TTLs %v and %v", events[0].Item.TTL, events[1].Item.TTL)
		}
	})
}
