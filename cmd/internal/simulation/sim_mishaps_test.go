package simulation

import (
	"slices"
	"testing"
	"time"

	"pipelinedht/partition"
)

// A mishap leaves a cluster in a state that may not end by itself. Mishaps can lose keys by design, so they follow the
// workloads and their checks. After each one, the operator follows the advice (sim_operator_test.go).

// runMishaps lets the world's mishaps happen, one after another, to the healthy cluster of all machines. It returns the
// first violation.
func runMishaps(w *world, m *machines) error {
	if !w.hasMishaps() {
		return nil
	}

	o := newOperator(m, w.random("operator"))
	o.write(o.names[0], numbered("kept", 100)...)
	for _, mishap := range []struct {
		happens bool
		run     func(*operator, *world)
	}{
		{w.drill, (*operator).runDrill},
		{w.joiner || w.fullCluster, (*operator).joinAndFill},
		{w.recovery, (*operator).loseMajority},
		{w.movedNode, (*operator).moveNode},
	} {
		if mishap.happens && o.violation == nil {
			mishap.run(o, w)
			o.repair()
		}
	}
	return o.violation
}

// runMishapsAlone runs a world without its workloads and faults.
func runMishapsAlone(t *testing.T, w *world) (violation error) {
	note(t, "the world: %v", w)
	defer reportHang(t.Name(), w)()

	dir := memoryDir(t)
	runSeed(t, w.seed, func(c *cluster) {
		m, _ := w.build(c, dir)
		if w.upgrades { // the faults would have restarted some nodes, with the new release
			r := w.random("course of the upgrade")
			for _, name := range shuffled(r, m.names)[r.IntN(len(m.names)):] {
				m.stop([]string{name})(name)
				c.awaitReady(c.node(name))
			}
		}
		violation = runMishaps(w, m)
	})
	return violation
}

func (w *world) hasMishaps() bool {
	return w.drill || w.joiner || w.fullCluster || w.recovery || w.movedNode
}

// runDrill starts copies of some nodes at other addresses, while one original is stopped. The copies restart, move, and delete
// all keys whenever they can.
func (o *operator) runDrill(*world) {
	c, copied := o.c, shuffled(o.r, o.names)[:1+o.r.IntN(min(len(o.names), 4))]
	copies := make(map[string]func(*Config))
	for _, name := range copied {
		copies[name] = o.machines.copyDisk(name)
		c.awaitReady(c.node(name))
	}
	o.machines.shutDown(copied[0])
	defer o.start(copied[0])

	hasJoin := o.r.IntN(3) > 0
	for range 2 {
		prefix := oneOf(o.r, "drill-", "drill-", "drill-again-")
		var list []string
		for _, name := range copied {
			if hasJoin {
				list = append(list, prefix+name)
			}
		}

		o.logf("copies of %s start, with --join %s", copied, list)
		for _, name := range copied {
			c.open(prefix+name, copies[name], joining(list...), c.dialsOnlyCopies)
		}
		time.Sleep(longRunning)
		o.deleteAllThrough(prefix + copied[0])
		for _, name := range copied {
			c.stop(prefix + name)
		}
	}
}

// deleteAllThrough tries to delete the acknowledged keys through a node.
func (o *operator) deleteAllThrough(name string) {
	ctx, cancel := timeout(2 * time.Second)
	defer cancel()
	var batch []*partition.Request
	for key := range o.keys {
		batch = append(batch, &partition.Request{Op: partition.Op{Kind: partition.OpDelete, Key: []byte(key)}})
	}
	o.c.node(name).Table().Batch(ctx, batch)
}

// joinAndFill restarts a node that has keys of its own with --join, fills all disks, or both. The disks fill before the join or
// during the import. Otherwise the joiner may be killed or lost during its import.
func (o *operator) joinAndFill(w *world) {
	member := o.names[0]
	if w.fullCluster && o.r.IntN(2) == 0 {
		o.ballast = numbered("ballast", 10)
		o.write(member, o.ballast...)
	}
	if !w.joiner {
		o.fillDisks(o.names)
		return
	}

	isFullBefore := w.fullCluster && o.r.IntN(2) == 0
	joiner := o.prepareJoiner(oneOf(o.r, 1, 200, 200), o.r.IntN(6) == 0)
	members := slices.Clone(o.names)
	if isFullBefore {
		o.fillDisks(members)
		time.Sleep(longRunning)
	}
	o.logf("%s restarts with --join, and has %d keys", joiner, len(o.pending))
	o.names, o.joins[joiner] = append(o.names, joiner), true
	o.start(joiner)

	switch {
	case isFullBefore:
		time.Sleep(2 * longRunning)
		if err := o.probe(member, false); err != nil {
			o.failf("the cluster was full, and has let a joiner stall it: %v", err)
		}
	case !o.awaitImport(member, joiner):
	case w.fullCluster:
		o.fillDisksDuringImport(joiner, members)
	case o.r.IntN(2) == 0:
		o.logf("%s is killed", joiner)
		o.machines.crash([]string{joiner}, o.machines.hangUp)
	default:
		o.lose([]string{joiner})
		o.excuse(func(key string) bool { return slices.Contains(o.pending, key) })
	}
}

// prepareJoiner provides a stopped node that has run alone, and has count keys. If conflicts is true, it has also written one of
// the cluster's keys.
func (o *operator) prepareJoiner(count int, conflicts bool) (name string) {
	name = o.addMachine()
	o.start(name)
	o.c.awaitReady(o.c.node(name))
	o.pending = numbered("brought", count)
	o.write(name, o.pending...)
	if conflicts {
		const key = "kept1"
		o.hasConflict = true
		o.c.put(name, key, "conflict")
		o.keys[key] = append(o.keys[key], "conflict")
	}
	o.machines.shutDown(name)
	return name
}

// awaitImport waits until a joiner has begun to import its keys. It returns false if the joiner is refused, or is too fast.
func (o *operator) awaitImport(member, joiner string) bool {
	for deadline := time.Now().Add(longRunning); time.Now().Before(deadline); time.Sleep(2 * time.Millisecond) {
		if _, isImporting := o.c.node(member).Ring().AwaitedImporter(0); isImporting && o.c.node(joiner).Merger() != nil {
			return true
		}
	}
	return false
}

// fillDisksDuringImport fills all disks. It cuts the joiner off for a moment, so that the import cannot end before the nodes
// have noticed.
func (o *operator) fillDisksDuringImport(joiner string, members []string) {
	defer o.c.cutOff(joiner, members...)()
	o.fillDisks(o.names)
	time.Sleep(500 * time.Millisecond)
}

func (o *operator) fillDisks(names []string) {
	o.logf("the disks of %s are full", names)
	o.isFull, o.mayGrow, o.mayGiveUp = true, o.r.IntN(2) == 0, o.r.IntN(2) == 0
	for _, name := range names {
		o.machines.disk(name).freeBytes.Store(1 << 20)
	}
}

// lose destroys nodes together with their disks.
func (o *operator) lose(names []string) {
	o.logf("%s are lost", names)
	o.machines.crash(names, o.machines.hangUp)
	for _, name := range names {
		o.machines.emptyDisk(name)
	}
	o.lost = names
	o.names = slices.DeleteFunc(o.names, func(name string) bool { return slices.Contains(names, name) })
}

// loseMajority destroys most Raft voters. At some point of the recovery, they start again with empty disks. The
// survivors' disks may be full.
func (o *operator) loseMajority(w *world) {
	if size := oneOf(o.r, 3, 5, 5, 6, 7); size > len(o.names) { // a cluster of three has only one survivor
		for len(o.names) < size {
			o.startEmpty(o.addMachine())
		}
		if o.repair(); o.violation != nil {
			return
		}
	}

	n := o.c.node(o.names[0])
	m, voters := n.Ring(), n.Membership().Raft.Status().Voters
	var lost []string
	for _, i := range o.r.Perm(len(voters))[:len(voters)/2+1] {
		p, _ := m.Peer(voters[i])
		lost = append(lost, p.Name)
	}
	o.lose(lost)
	o.excuse(func(key string) bool {
		return !slices.ContainsFunc(m.Peers, func(p partition.Peer) bool {
			return !slices.Contains(lost, p.Name) && slices.Contains(rowOf(m, key).InSync, p.ID)
		})
	})

	if w.fullCluster && w.random("full survivors").IntN(2) == 0 {
		o.fillDisks(o.names)
		o.ballast, o.mayGiveUp, o.mustGrow = nil, false, true
	}

	o.meanwhileAfter = oneOf(o.r, 0, 0, 1, 2, 3)
	o.meanwhile = func() {
		o.logf("%s start empty", lost)
		for _, name := range lost {
			o.startEmpty(name)
		}
	}
}

// moveNode restarts a node without --join at a new address.
func (o *operator) moveNode(*world) {
	name := oneOf(o.r, o.names...)
	o.logf("%s moves", name)
	o.machines.shutDown(name)
	o.addresses[name], o.joins[name] = name+":2", false
	o.start(name)
}
