package simulation

import (
	"bytes"
	"context"
	"fmt"
	"slices"
	"time"

	"pipelinedht/httpapi/client"
	"pipelinedht/httpapi/record"
	"pipelinedht/partition"
	"pipelinedht/tests/harness"
	"pipelinedht/tests/soak"
)

const (
	sessionTTL = 20 * time.Second
	// unreadSessions is the prefix of keys that no client touches again, so only the expirer can delete them.
	unreadSessions = "unread/"
)

// expireSessions checks that key expiry keeps up (P18 in docs/internals/guarantees.md). Thousands of keys expire at
// once, while others are renewed at the last moment.
func (a *apps) expireSessions() {
	if !a.world.sessions {
		return
	}

	// A small partition's journal of changed keys is limited to 32 KiB, which is shared with the other workloads. Each
	// round may add a session's key twice: when it is written and when it expires.
	const journalBytes, bytesPerSession = 24 << 10, 2 * 14
	keys := numbered(unreadSessions, soak.Size(2000, 4000))

	c := a.newClient(a.addresses(0, a.world.nodes)...)
	a.load.spawn(func() {
		for round := 1; a.load.sleep(time.Second); round++ {
			if round*len(keys)*bytesPerSession > a.load.c.partitions*journalBytes {
				a.load.mayLackJournals.Store(true)
			}
			a.writeAndExpireSessions(c, keys)
			a.load.sleep(sessionTTL)
		}
	})
	a.repeat("sliding", time.Second, a.extendAtLastMoment)
}

// writeAndExpireSessions writes sessions, and checks that they are gone soon after their expiry.
func (a *apps) writeAndExpireSessions(c *client.Client, keys []string) {
	const grace = 5 * time.Second // allows for the deletes, and for a slow clock

	if a.putSessions(c, keys) != nil || !a.load.sleep(sessionTTL+grace) {
		return
	}
	if len(a.world.faults) == 0 && !a.world.upgrades {
		err := a.checkNoSessionsStored()
		a.assertAtEnd(func() error { return err })
	}
}

func (a *apps) putSessions(c *client.Client, keys []string) error {
	value := bytes.Repeat([]byte("s"), 1000)
	var puts []record.Operation
	for _, key := range keys {
		puts = append(puts, record.Operation{Op: "put", Key: key, Value: value, TTL: sessionTTL})
	}
	for _, err := range c.Batch(a.load.ctx, slices.Values(puts)) {
		if err != nil {
			return err
		}
	}
	return nil
}

// checkNoSessionsStored returns an error if any node still stores a session. It reads the stores directly, because a
// client request would itself delete expired keys. No node may stop during the call.
func (a *apps) checkNoSessionsStored() error {
	c := a.load.c
	for _, name := range c.members(a.load.main) {
		left := 0
		for _, r := range c.storedReplicas(name) {
			harness.Must(c.t, c.node(name).Store().Keys(r.Slot, []byte(unreadSessions), func(key []byte, rec partition.Record) bool {
				isSession := bytes.HasPrefix(key, []byte(unreadSessions))
				if isSession && !rec.Tombstone {
					left++
				}
				return isSession
			}))
		}
		if left > 0 {
			return fmt.Errorf("%s still stores %d expired sessions at %v", name, left, a.timeline.now())
		}
	}
	return nil
}

// extendAtLastMoment removes a key's TTL just as the key expires. If the removal succeeds, the key must survive. If the
// key is seen to have expired, it must not reappear.
func (a *apps) extendAtLastMoment(ctx context.Context, c *client.Client, key string) {
	const ttl = 2 * time.Second
	r := a.world.random(key)
	start := time.Now()
	if _, err := c.Put(ctx, key, []byte("v"), client.PutOptions{TTL: ttl, IfAbsent: true}); err != nil {
		return
	}
	time.Sleep(between(r, ttl-100*time.Millisecond, ttl+20*time.Millisecond) - time.Since(start))

	if extend(ctx, c, key, r.IntN(2) == 0) == nil {
		a.assertFinalValue(key, "v", "extended in time")
	} else if value, err := c.Get(ctx, key); err == nil && !value.Found {
		a.assertFinalValue(key, "", "seen to have expired")
	}
}

// extend removes the TTL of an existing key, either with a renewal or by rewriting the key in a transaction.
func extend(ctx context.Context, c *client.Client, key string, byRenewal bool) error {
	if byRenewal {
		return c.Renew(ctx, key, 0, client.Condition{})
	}
	_, err := c.Atomic(ctx, []record.Operation{
		{Op: "delete", Key: "other/" + key},
		{Op: "put", IfMatch: "*", Key: key, Value: []byte("v")},
	})
	return err
}
