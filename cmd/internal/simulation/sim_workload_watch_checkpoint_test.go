package simulation

import (
	"fmt"
	"math/rand/v2"
	"time"

	"pipelinedht/partition"
	"pipelinedht/partition/txn"
)

// straddleCheckpoint forces a watch checkpoint while writes with lower timestamps are in flight: an undecided
// transaction, and puts if a fault delays their replication. A watcher that resumes from that checkpoint must receive
// all of them. Normally checkpoints advance only every 15 seconds.
func (ws *watchers) straddleCheckpoint(r *rand.Rand) {
	const puts = 4
	world, load := ws.bursts.world, ws.bursts.load
	step := world.usualFsync() + world.roundTrip()
	prefix := fmt.Sprintf("%sstraddling/%x/", watchedPrefix, r.Uint32())

	txnRandom := fork(r)
	load.spawn(func() { ws.putInSlowTxn(prefix+"txn", min(30*step, 400*time.Millisecond), txnRandom) })
	time.Sleep(2 * step)

	for i := range puts {
		r := fork(r)
		load.spawn(func() { ws.put(fmt.Sprint(prefix, i), 0, r) })
	}
	time.Sleep(world.roundTrip())

	// Checkpoints follow the partition map's closed timestamp. A watch from a future checkpoint makes the node advance
	// that timestamp immediately.
	ws.watchBriefly(ws.bursts.client(r), endOfTime, 8*step)
}

// putInSlowTxn creates a key in a transaction that pauses between writing the key's intent and committing.
func (ws *watchers) putInSlowTxn(key string, pause time.Duration, r *rand.Rand) {
	via := ws.bursts.client(r)
	if via == nil {
		return
	}

	value := fmt.Sprint(r.Uint64())
	ws.edit(key, func(k *watchedKey) { k.inDoubt = value })
	req := &txn.Request{Operations: []txn.Operation{
		{Op: partition.Op{Kind: partition.OpPut, Key: []byte(key), Value: []byte(contentOf(value))}},
		{Op: addOne("anchor of watched keys")},
	}}

	var resp txn.Response
	err := via.withSession(ws.bursts, func(session txn.Cluster) (err error) {
		resp, err = txn.Execute(&slowSession{session, pause}, req)
		return err
	})
	if err != nil {
		return
	}

	resolvedBy := ws.timestampAfter(key, r)
	ws.edit(key, func(k *watchedKey) {
		k.values[resp.Results[0].Timestamp], k.inDoubt, k.resolvedBy = value, "", resolvedBy
	})
}

// slowSession is a txn.Cluster that pauses before each Decide.
type slowSession struct {
	txn.Cluster
	pause time.Duration
}

func (s *slowSession) Send(steps ...*txn.Step) {
	if isDecide(steps) {
		time.Sleep(s.pause)
	}
	s.Cluster.Send(steps...)
}
