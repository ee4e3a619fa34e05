package simulation

import (
	"fmt"
	"math/rand/v2"
	"time"

	"pipelinedht/partition"
)

// raceExpiry creates keys that expire during the upcoming fault. Some are renewed just as they expire. The others are
// never accessed again, so only the background expirer can delete them.
func (s *loadBursts) raceExpiry(r *rand.Rand) {
	for range 3 {
		r := fork(r)
		s.load.spawn(func() {
			if via := s.client(r); via != nil {
				s.leaveToExpire(r, via)
				s.renewAtExpiry(r, via)
			}
		})
	}
}

// leaveToExpire creates a key with a short TTL, which must be gone from all stores at the end. Half of the time it
// sends a second add, which must preserve the TTL.
func (s *loadBursts) leaveToExpire(r *rand.Rand, via *directClient) {
	key, ttl := fmt.Sprint(unreadSessions, r.Uint64()), between(r, time.Millisecond, 2*time.Second)
	for range oneOf(r, 1, 2) {
		_, _, _ = s.createWithTTL(via, key, ttl) // the key must end up absent either way
	}
}

// createWithTTL creates a key with an add, because the result of an add includes the key's actual TTL.
func (s *loadBursts) createWithTTL(via *directClient, key string, ttl time.Duration) (partition.Outcome, partition.Info, error) {
	op := addOne(key)
	op.TTL = ttl
	return via.Write(s.ctx, op)
}

// renewAtExpiry checks that a successfully renewed key survives, and that a renewal after expiry fails.
func (s *loadBursts) renewAtExpiry(r *rand.Rand, via *directClient) {
	t := s.load.c.t
	key, ttl := fmt.Sprint("renewed/", r.Uint64()), oneOf(r, 100*time.Millisecond, time.Second)
	sent := time.Now()
	created, creation, err := s.createWithTTL(via, key, ttl)
	if err != nil || created.TTL == 0 {
		return
	}

	isLate := r.IntN(3) == 0
	if isLate {
		time.Sleep(created.TTL + created.TTL/16) // the primary's clock may run slow
	} else {
		took := time.Since(sent)
		time.Sleep(created.TTL - took - between(r, 0, took/2+time.Millisecond))
	}
	out, renewal, err := via.Write(s.ctx, partition.Op{Kind: partition.OpRenew, Key: []byte(key)})
	if err != nil || out.Failed || !out.Existed {
		return
	}

	if isLate && renewal.Version == creation.Version { // skip if the map changed: a new primary's clock may be behind
		t.Errorf("check of expiry: %s was renewed %v after it got a TTL of %v", key, time.Since(sent), ttl)
	}
	time.Sleep(time.Second)
	if _, found, err := via.Sum(s.ctx, key); err == nil && !found {
		t.Errorf("check of expiry: %s is gone at %v, although it was renewed in time", key, s.timeline.now())
	}
}
