package router

import (
	"context"
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"pipelinedht/partition"
	"pipelinedht/partition/rpc"
)

// A feed tells a client of the changes of the whole cluster. The node that the client is connected to polls
// all primaries (rpc.Poll), each about its partitions, and passes on what they answer:
//
//	client <── feed ──> poll to node 1   "partitions 0, 3, 6, ... after the entries 7/300, 7/12, ..."
//	                └─> poll to node 2   "partitions 1, 4, 7, ... "
//
// The node keeps only the feed's position in each log. So a client that reads slowly takes no memory, because
// a primary is polled again only when its last answer is on the way to the client.
//
// A client that connects again, to any node, cannot send a thousand positions. It sends one stamp that an
// earlier feed has sent: the client has all changes up to this stamp. That is also a promise about later
// writes. No partition may give such a stamp any more, whichever node becomes its primary, and however far
// behind that node's clock is. So these stamps are closed in the map, which every later primary has
// (fsm.Raft.CloseStamp). Each primary finds the position in its log from which all stamps are higher.

// feedBytes is about how much memory the answers that wait for the client may take, for all primaries
// together.
const feedBytes = 64 << 10

// Feed passes the changes of the whole cluster to f, one or more at a time. It goes on until ctx ends, f
// returns an error, or the node stops, and returns the reason. f may be slow. partition.ErrUnavailable before
// the first event: some partition cannot be read.
//
// It begins with the changes since of.Since, or with an EventReset for all keys. An EventSynced then says
// that the feed is up to date. For each key the feed sends the latest state at least once, and never an older
// state after a newer one.
func (r *Router) Feed(ctx context.Context, of partition.Feed, f func([]partition.Event) error) error {
	t := r.newRetrier(ctx)
	at, err := t.routes()
	if err != nil {
		return err
	}
	if r.closed.age() > checkpointEvery || of.Since.Stamp > at.Stamp {
		r.closeStamp(ctx, time.Second) // if this is not possible now, the first checkpoint is an older one
		at = r.routes.Load()
	}
	fd := &feed{
		r: r, of: &of, tell: f, begun: t.Begun, parts: make([]feedPart, len(at.Table)),
		polls: make(map[partition.NodeID]*feedPoll), slow: make(map[partition.NodeID]bool), answers: make(chan *feedPoll),
	}
	from := rpc.Place{Kind: rpc.AtEnd}
	resumes := of.Since.Cluster == at.Cluster && of.Since.Stamp <= at.Stamp
	if resumes {
		from = rpc.Place{Kind: rpc.AfterStamp, Stamp: of.Since.Stamp}
	}
	fd.all = !resumes && !of.FromNow
	for i := range fd.parts {
		fd.parts[i] = feedPart{wanted: of.Partitions == nil, at: from}
	}
	if err := at.Has(of.Partitions...); err != nil {
		return err
	}
	for _, p := range of.Partitions {
		fd.parts[p].wanted = true
	}
	fd.ctx, fd.cancel = context.WithCancel(ctx)
	defer fd.wg.Wait()
	defer fd.cancel()
	return fd.run()
}

// feed is the feed of one client.
type feed struct {
	r      *Router
	of     *partition.Feed
	tell   func([]partition.Event) error
	begun  time.Time
	all    bool // it begins with all keys that exist
	synced bool // it has sent everything that existed when it began
	parts  []feedPart

	ctx     context.Context
	cancel  context.CancelFunc
	wg      sync.WaitGroup
	polls   map[partition.NodeID]*feedPoll // open polls, one to each primary
	slow    map[partition.NodeID]bool      // the last answer lacked partitions, so the next poll waits a bit
	answers chan *feedPoll
}

// feedPart is the state of a feed in one partition.
type feedPart struct {
	wanted bool
	at     rpc.Place
	closed partition.Stamp // everything up to here was sent; 0: the primary has not answered yet
	poll   *feedPoll       // the open poll that asks for more; nil: none
}

// feedPoll is an open poll.
type feedPoll struct {
	to     partition.NodeID
	cancel context.CancelFunc
	poll   rpc.Poll
	err    error

	// For a poll with an ID, which waits until there is news:
	closed atomic.Uint64      // a partition.Stamp: up to here the primary has nothing to tell
	giveUp context.CancelFunc // ends the poll with an error, so the feed polls again
	missed bool               // the last rpc.Quiet has not named it; checkpoints.moving guards missed
}

func (f *feed) run() error {
	checkpoint := time.NewTicker(checkpointEvery)
	defer checkpoint.Stop()
	late := time.NewTimer(f.r.cfg.Timeout)
	defer late.Stop()
	for {
		at := f.r.routes.Load()
		f.ask(at)
		var err error
		select {
		case p := <-f.answers:
			err = f.take(at, p)
		case <-at.next:
		case <-checkpoint.C:
			if f.synced {
				err = f.tell([]partition.Event{f.checkpoint(at)})
			}
			f.wg.Go(func() { f.r.moveCheckpoints(f.ctx) })
		case <-late.C:
			if !f.synced {
				err = fmt.Errorf("%w: some partitions cannot be read at present", partition.ErrUnavailable)
			}
		case <-f.ctx.Done():
			err = context.Cause(f.ctx)
		case <-f.r.ctx.Done():
			err = fmt.Errorf("%w: the node stops, or joins or leaves a cluster", partition.ErrUnavailable)
		}
		if err != nil {
			return err
		}
	}
}

// ask polls the primaries of all partitions that no open poll asks for. It replaces an open poll to the same
// node. So there is one poll for each node, however often partitions move.
func (f *feed) ask(at *Routes) {
	due := make(map[partition.NodeID]*feedPoll)
	for i := range f.parts {
		p, primary := &f.parts[i], at.Table[i].Primary
		if !f.mayAsk(p) {
			continue
		}
		if p.poll != nil && p.poll.to != primary {
			p.poll = nil
		}
		if p.poll == nil {
			due[primary] = nil
		}
	}
	if len(due) == 0 {
		return
	}
	for to := range due {
		if old := f.polls[to]; old != nil {
			old.cancel()
		}
		due[to] = &feedPoll{to: to, poll: rpc.Poll{
			Version: at.Version, Wait: f.synced, Prefix: f.of.Prefix, Bytes: feedBytes / len(at.Peers),
		}}
		if f.synced && at.Level >= rpc.QuietLevel {
			due[to].poll.ID = 1 + rand.Uint64N(math.MaxUint64)
		}
		f.polls[to] = due[to]
	}
	for i := range f.parts {
		p := &f.parts[i]
		if next := due[at.Table[i].Primary]; next != nil && f.mayAsk(p) {
			p.poll = next
			next.poll.Parts = append(next.poll.Parts, rpc.Part{Partition: partition.ID(i), At: p.at})
		}
	}
	for _, p := range due {
		f.send(at, p)
	}
}

// mayAsk reports whether the feed wants more of a partition now. At first each primary is asked once, so that
// the keys that exist when the feed begins come before later changes.
func (f *feed) mayAsk(p *feedPart) bool { return p.wanted && (f.synced || p.closed == 0) }

// send sends a poll, and passes its answer to run.
func (f *feed) send(at *Routes, p *feedPoll) {
	ctx, cancel := context.WithCancel(f.ctx)
	p.cancel = cancel
	pause := Backoff{last: maxPause}
	waits := f.slow[p.to]
	delete(f.slow, p.to)
	f.wg.Go(func() {
		defer cancel()
		if waits && !pause.Wait(ctx, at.next) {
			return
		}
		limited, done := context.WithTimeout(ctx, f.r.cfg.Timeout)
		if p.poll.ID != 0 {
			limited, done = context.WithCancel(ctx)
			p.giveUp = done
			f.r.checkpoints.add(p)
			defer f.r.checkpoints.remove(p)
		}
		defer done()
		p.err = f.r.ask(rpc.NewCaller(limited), at, p.poll.Parts[0].Partition, &p.poll)
		select {
		case f.answers <- p:
		case <-ctx.Done():
		}
	})
}

// take passes a primary's answer to the client. It drops the answer for each partition that another poll has
// asked for since, because that part may be older than what the client already has.
func (f *feed) take(at *Routes, answer *feedPoll) error {
	if f.polls[answer.to] == answer {
		delete(f.polls, answer.to)
	}
	var events []partition.Event
	wasCut := false
	for i := range answer.poll.Parts {
		part := &answer.poll.Parts[i]
		p := &f.parts[part.Partition]
		if p.poll != answer {
			continue
		}
		p.poll = nil
		if answer.err != nil || part.State == rpc.Refused {
			f.slow[answer.to] = true
			if why := f.r.cfg.WhyUnserved(part.Partition, time.Since(f.begun)); why != nil && !f.synced {
				return fmt.Errorf("%w: %w", partition.ErrUnavailable, why)
			}
		}
		if answer.err != nil {
			continue
		}
		if part.Moved || part.State == rpc.Complete { // else p.at may be a later one, from checkpoint
			p.at = part.At
		}
		events = appendEvents(events, part, at.Cluster)
		if part.State == rpc.Complete || part.State == rpc.Cut {
			p.closed = max(p.closed, answer.poll.Closed)
		}
		wasCut = wasCut || part.State == rpc.Cut
	}
	if !f.synced && f.allAnswered() {
		f.synced = true
		if f.all {
			events = append(events, partition.Event{
				Kind: partition.EventReset, All: true, Checkpoint: partition.Checkpoint{Cluster: at.Cluster},
			})
		}
		events = append(events, f.checkpoint(at))
	} else if f.synced && wasCut {
		events = append(events, f.checkpoint(at))
	}
	if len(events) == 0 {
		return nil
	}
	return f.tell(events)
}

// appendEvents appends the events for a primary's answer about one partition.
func appendEvents(list []partition.Event, p *rpc.Part, cluster partition.ClusterID) []partition.Event {
	if p.State == rpc.Cut {
		return append(list, partition.Event{
			Kind: partition.EventReset, Partition: p.Partition, Checkpoint: partition.Checkpoint{Cluster: cluster},
		})
	}
	for i := range p.Changes {
		e := partition.Event{Kind: partition.EventPut, Partition: p.Partition, Item: p.Changes[i].Listed}
		if p.Changes[i].Deleted {
			e.Kind = partition.EventDelete
		}
		list = append(list, e)
	}
	return list
}

func (f *feed) allAnswered() bool {
	return !slices.ContainsFunc(f.parts, func(p feedPart) bool { return p.wanted && p.closed == 0 })
}

// checkpoint returns the event that says up to which stamp the client has all changes.
func (f *feed) checkpoint(at *Routes) partition.Event {
	upto := partition.Checkpoint{Cluster: at.Cluster, Stamp: at.Stamp}
	for i := range f.parts {
		p := &f.parts[i]
		if p.poll != nil {
			if closed := partition.Stamp(p.poll.closed.Load()); closed > p.closed {
				p.closed, p.at = closed, rpc.Place{Kind: rpc.AfterStamp, Stamp: closed} // for the next primary
			}
		}
		if p.wanted {
			upto.Stamp = min(upto.Stamp, p.closed)
		}
	}
	return partition.Event{Kind: partition.EventSynced, Checkpoint: upto}
}
