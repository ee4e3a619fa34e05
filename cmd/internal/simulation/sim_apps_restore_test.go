package simulation

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"math/rand/v2"
	"net/http/httptrace"
	"sync/atomic"
	"time"

	"pipelinedht/httpapi/client"
)

// restoreKeys repeatedly restores a key and then overwrites it. The new value must survive.
func (a *apps) restoreKeys() {
	if !a.world.restores {
		return
	}

	c := a.newClient(a.addresses(0, a.world.nodes)...)
	c.RetryAllWrites = true
	r := a.world.random("restores")

	a.load.spawn(func() {
		for n := 0; a.load.next(r, 20*time.Second); n++ {
			key := fmt.Sprintf("restored/%d.", n)
			if a.restoreAndWrite(c, key, r) == nil {
				a.assertFinalValue(key, "newer", "written after its restore")
			}
		}
	})
}

func (a *apps) restoreAndWrite(c *client.Client, key string, r *rand.Rand) error {
	ctx, cancel := timeout(time.Minute)
	defer cancel()
	put := func(value string) error {
		_, err := c.Put(ctx, key, []byte(value), client.PutOptions{})
		return err
	}

	var file bytes.Buffer
	putErr := put("saved")
	_, backupErr := c.BackupWith(ctx, &file, client.BackupOptions{Prefix: key})
	backup, openErr := client.OpenBackup(bytes.NewReader(file.Bytes()))
	if err := cmp.Or(putErr, backupErr, openErr, put("mistake")); err != nil {
		return err
	}

	restoreCtx := a.withHeldRequest(ctx, 1+r.Int32N(8))
	for _, err := range c.Restore(restoreCtx, backup, client.Restoring{Overwrite: true}) {
		if err != nil {
			return err
		}
	}
	return put("newer")
}

// withHeldRequest returns a context whose nth request, if any, is delayed in the network for several seconds. A small
// restore takes milliseconds, so a randomly timed fault would rarely fall between its steps.
func (a *apps) withHeldRequest(ctx context.Context, nth int32) context.Context {
	var requests atomic.Int32
	return httptrace.WithClientTrace(ctx, &httptrace.ClientTrace{GetConn: func(address string) {
		if requests.Add(1) != nth {
			return
		}

		release := a.load.c.net.hold(appAddress, address)
		over := a.timeline.begin(incident{what: address + " held during a restore", effect: holdsApps})
		a.load.spawn(func() {
			time.Sleep(6 * time.Second)
			release()
			over()
		})
	}})
}
