package simulation

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"pipelinedht/httpapi/client"
	"pipelinedht/partition/txn"
)

// deletePrefixes repeatedly fills a folder, deletes it, and writes its first keys again. Then a request of an earlier,
// abandoned delete arrives. Exactly the keys that were written again must remain.
func (a *apps) deletePrefixes() {
	if !a.world.restores {
		return
	}

	addresses := a.addresses(0, a.world.nodes)
	c := a.newClient(addresses...)
	r := a.world.random("deletes by prefix")
	a.load.spawn(func() {
		for n := 0; a.load.next(r, 10*time.Second); n++ {
			prefix := fmt.Sprintf("folder/%d/", n)
			cursor, err := a.load.c.sendDeleteRequest("n1", prefix, "")
			if err != nil || a.deleteAndRefill(c, prefix, r) != nil {
				continue
			}

			if a.load.next(r, 10*time.Second) { // long enough for a failover
				_, _ = a.load.c.sendDeleteRequest("n1", prefix, cursor) // only its effect matters
			}
		}
	})
}

func (a *apps) deleteAndRefill(c *client.Client, prefix string, r *rand.Rand) error {
	ctx, cancel := timeout(time.Minute)
	defer cancel()
	put := func(keys []string, value string) error {
		var puts []client.Op
		for _, key := range keys {
			puts = append(puts, client.OpPut(key, []byte(value), client.PutOptions{}))
		}
		for part := range slices.Chunk(puts, txn.MaxLines) { // unlike a batch, a transaction is never applied twice
			if _, err := c.Atomic(ctx, part); err != nil {
				return err
			}
		}
		return nil
	}

	keys := numbered(prefix, 8)
	if r.IntN(4) == 0 {
		keys = a.load.c.crowdedKeys(prefix)
	}
	if err := put(keys, "old"); err != nil {
		return err
	}
	if _, err := c.DeletePrefix(a.withHeldRequest(ctx, 1+r.Int32N(6)), prefix, nil); err != nil {
		return err
	}
	for _, key := range keys[len(keys)-4:] {
		a.assertFinalValue(key, "", "deleted by its prefix")
	}

	if err := put(keys[:4], "new"); err != nil {
		return err
	}
	for _, key := range keys[:4] {
		a.assertFinalValue(key, "new", "written after its prefix was deleted")
	}
	return nil
}
