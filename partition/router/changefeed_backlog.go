package router

import (
	"math"
	"slices"
	"sync"
	"time"

	"pipelinedht/partition"
	"pipelinedht/partition/notify"
	"pipelinedht/partition/rpc"
)

// A backlog may take the memory that its subscribers save by not polling, up to maxBacklogBytes.
const maxBacklogBytes = 16 << 20

// These estimate the memory of a backlog's parts, without keys and values.
const (
	updateBytes = 128
	eventBytes  = 256
	moveBytes   = 48
)

// backlog has what a shared feed has fetched lately. It has one writer, and knows nothing of its readers.
type backlog struct {
	grown     notify.Signal // there is a new update
	confirmed notify.Signal // currentAt may have risen

	mu      sync.RWMutex
	first   updateID // of updates[0]
	updates []update
	bytes   int
	latest  map[string]*sharedEvent // the last event of each key

	// The state of the feed after the last update:
	closed       partition.Stamp
	cursors      []rpc.Cursor // by partition
	currentAt    []moment     // by partition; see partitionState.currentAt
	allCurrentAt moment       // the earliest of the wanted partitions
}

// updateID numbers the updates of a backlog, from 1.
type updateID uint64

// update is one step of a shared feed, usually the response of one primary.
type update struct {
	fetchedAt  time.Time
	events     []sharedEvent
	eventBytes int
	moves      []cursorMove
	closed     partition.Stamp // all changes up to it are in this update or in earlier ones
}

func (u *update) bytes() int { return updateBytes + u.eventBytes + cap(u.moves)*moveBytes }

// sharedEvent is a put or a delete.
type sharedEvent struct {
	partition.Event
	cursor       rpc.Cursor // of its partition, after the update
	supersededBy updateID   // the next update with the same key, or 0
}

// agedSince returns the event with what is left of its TTL. Some is always left, because 0 would mean no expiry.
func (e *sharedEvent) agedSince(fetchedAt time.Time) partition.Event {
	aged := e.Event
	if aged.Item.TTL > 0 {
		aged.Item.TTL = max(aged.Item.TTL-time.Since(fetchedAt), time.Millisecond)
	}
	return aged
}

type cursorMove struct {
	partition partition.ID
	to        rpc.Cursor
}

func newBacklog(partitions int) *backlog {
	return &backlog{
		first: 1, latest: make(map[string]*sharedEvent),
		cursors: make([]rpc.Cursor, partitions), currentAt: make([]moment, partitions),
	}
}

// endLocked returns the ID of the next update.
func (b *backlog) endLocked() updateID { return b.first + updateID(len(b.updates)) }

// append records the events that the feed has fetched, and its state after them.
func (b *backlog) append(events []partition.Event, parts []partitionState, closed partition.Stamp, subscribers int) {
	b.mu.Lock()
	u := update{fetchedAt: time.Now(), moves: b.advanceLocked(parts), closed: closed}
	grows := len(events) > 0 || len(u.moves) > 0 || closed > b.closed
	if grows {
		b.trimLocked(min(subscribers*(changefeedBufferBytes+len(parts)*moveBytes), maxBacklogBytes))
		b.pushLocked(u, events)
	}
	if slices.ContainsFunc(events, isReset) {
		// Rule 2 needs every change. All readers lose their place, poll for themselves, and so learn of the reset.
		b.trimLocked(0)
	}
	b.mu.Unlock()

	b.confirmed.Fire()
	if grows {
		b.grown.Fire()
	}
}

// advanceLocked copies the feed's progress, and returns the cursors that have moved.
func (b *backlog) advanceLocked(parts []partitionState) (moves []cursorMove) {
	b.allCurrentAt = math.MaxUint64
	for i := range parts {
		p := &parts[i]
		if !p.wanted {
			continue
		}

		b.currentAt[i] = max(b.currentAt[i], p.currentAt())
		b.allCurrentAt = min(b.allCurrentAt, b.currentAt[i])
		if p.cursor != b.cursors[i] {
			b.cursors[i] = p.cursor
			moves = append(moves, cursorMove{partition.ID(i), p.cursor})
		}
	}
	return moves
}

func (b *backlog) pushLocked(u update, events []partition.Event) {
	u.events = make([]sharedEvent, len(events))
	for i, e := range events {
		u.events[i] = sharedEvent{Event: e, cursor: b.cursors[e.Partition]}
		u.eventBytes += eventBytes + 2*len(e.Item.Key) + len(e.Item.Record.Value)

		key := string(e.Item.Key)
		older := b.latest[key]
		if older != nil {
			older.supersededBy = b.endLocked()
		}
		b.latest[key] = &u.events[i]
	}

	b.updates = append(b.updates, u)
	b.bytes += u.bytes()
	b.closed = u.closed
}

// trimLocked drops the oldest updates until the rest fits.
func (b *backlog) trimLocked(maxBytes int) {
	for b.bytes > maxBytes {
		oldest := &b.updates[0]
		for i := range oldest.events {
			e := &oldest.events[i]
			if e.supersededBy == 0 {
				delete(b.latest, string(e.Item.Key))
			}
		}

		b.bytes -= oldest.bytes()
		*oldest = update{}
		b.updates = b.updates[1:]
		b.first++
	}
}
