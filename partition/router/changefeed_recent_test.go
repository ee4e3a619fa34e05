package router

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"pipelinedht/partition"
	"pipelinedht/partition/rpc"
)

// keepResponse has another watcher of a prefix fetch the change 11, from the position of s.
func (s *subscription) keepResponse(prefix string, limit int) {
	p := s.poller
	leader := &subscription{changefeed: &changefeed{prefix: []byte(prefix)}, poller: p, at: s.at}
	q := p.newPoll(s.at, []*subscription{leader})
	q.sentAt = time.Now()
	p.recent.add(q)

	q.req.Closed = 2
	q.req.Parts[0].MoveTo(partition.EntryID{Term: 1, Seq: 11})
	q.req.Parts[0].Changes = []rpc.Change{{Key: []byte(prefix + "ey"), Seq: 11}}
	q.readResponse(nil, 1)
	p.recent.keep(q, limit)
}

func TestCachedResponseIsReusedOnlyIfFreshAndCoveringPrefix(t *testing.T) {
	const taken, notTaken = "[11] cursor 11 closed 2 live", "[] cursor 10 closed 1 behind"
	for name, c := range map[string]struct {
		prefix        string
		age           time.Duration
		clientHasRead bool
		want          string
	}{
		"same prefix":     {prefix: "k", want: taken},
		"longer prefix":   {prefix: "ke", want: taken},
		"shorter prefix":  {prefix: "", want: notTaken},
		"too old":         {prefix: "k", age: maxResponseAge + 1, want: notTaken},
		"client has read": {prefix: "k", age: 1, clientHasRead: true, want: notTaken},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				s := subscriptionAt(afterEntry(1, 10))
				s.changefeed.prefix = []byte(c.prefix)
				s.changefeed.shared = s.poller.feed
				s.keepResponse("k", maxRecentBytes)

				time.Sleep(c.age)
				s.changefeed.markSent(delivery{closed: 1}, c.clientHasRead)
				s.fallBehind()

				s.expect(t, c.want)
			})
		})
	}
}

// The replacement subscription starts at the same position, so the events would be delivered twice.
func TestReplacedSubscriptionDoesNotDeliverCachedEvents(t *testing.T) {
	s := subscriptionAt(afterEntry(1, 10))
	cf := s.changefeed
	cf.prefix = []byte("k")
	cf.subscriptions = []*subscription{s}
	s.keepResponse("k", maxRecentBytes)

	feed := s.poller.feed
	feed.changefeeds = map[*changefeed]struct{}{cf: {}}
	feed.pollers = []*poller{{feed: feed, partitions: s.poller.partitions}}
	feed.resubscribe(feed.pollers)
	s.fallBehind()

	s.expect(t, "[] cursor 10 closed 1 behind")
}

func TestRecentResponsesAreLimitedInBytesAndAge(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const limit = 10_000
		s := subscriptionAt(nil)
		recent := &s.poller.recent
		fetch := func() {
			s.at = afterEntry(1, 10)
			s.keepResponse("k", limit)
		}

		for range 1000 {
			fetch()
		}
		if n := len(recent.byStart); n == 0 || n > limit/partBytes {
			t.Errorf("%d responses are kept in %d bytes", n, limit)
		}

		time.Sleep(2 * maxResponseAge)
		fetch()
		if n := len(recent.byStart); n != 1 {
			t.Errorf("%d responses are kept after a pause, want the new one", n)
		}
	})
}

func TestResponseCacheGrowsWithWatchersUpToLimit(t *testing.T) {
	const valueBytes = 60 << 10
	value := partition.Listed{Record: partition.Record{Value: make([]byte, valueBytes)}}
	stopped, stop := context.WithCancel(t.Context()) // so that the poller sends nothing
	stop()

	for watchers, limit := range map[int]int{1: 0, 2: recentBytesPerReader, 1000: maxRecentBytes} {
		synctest.Test(t, func(t *testing.T) {
			p := subscriptionAt(nil).poller
			p.ctx = stopped
			p.feed.pollers = []*poller{p}
			p.feed.changefeeds = make(map[*changefeed]struct{})
			for range watchers {
				p.feed.changefeeds[new(changefeed)] = struct{}{}
			}

			for range 2 * maxRecentBytes / valueBytes {
				gone := &subscription{changefeed: new(changefeed), at: afterEntry(1, 10), ended: true}
				q := p.newPoll(gone.at, []*subscription{gone})
				p.recent.add(q)
				q.req.Closed = 2
				q.req.Parts[0].Changes = []rpc.Change{{Listed: value}}
				q.readResponse(nil, 1)
				p.handleResponse(q)
			}

			kept := len(p.recent.byStart) * valueBytes
			if kept < limit/2 || kept > limit {
				t.Errorf("%d bytes of values are kept for %d watchers, want nearly %d", kept, watchers, limit)
			}
		})
	}
}
