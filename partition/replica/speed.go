package replica

import (
	"slices"
	"time"

	"pipelinedht/partition"
)

// Slow nodes
//
// A write waits for all in-sync copies. So one node that takes writes badly makes all writes slow, or stops
// them. Its beacons do not show that, because they are small, and no disk has to store them. So each node
// measures what writes need:
//
//   - Its own disk: how long the store takes for a batch. It tells the others (Pace).
//   - The network to each other node (reach.go), and tells that node if it is bad (Late).
//
// A node is slow only in comparison. If most of the others take a tenth of the time, and that lasts for 5 s,
// the node is slow. If all are slow, the reason is the load, and no node is to blame.
//
// Each node decides for itself whether it is slow, and says so. Then it hands over the partitions that it
// leads, and the other primaries drop it from their in-sync sets, as far as enough copies remain. It still gets
// every entry, so it can come back at any time. It does so when its disk has been fast for a minute. If it soon
// becomes slow again, it waits for two minutes, then for four. Otherwise it would come and go. Example:
//
//	  0 s  the disk of node 3 begins to take 700 ms for a batch, the other disks take 2 ms
//	  2 s  three of its last five batches were slow
//	  7 s  node 3 says that it is slow; the others take its partitions over, and write without it
//	 90 s  its disk is fast again
//	150 s  node 3 says that it is not slow any more; it is in sync again, and leads what it led before

// LatencyBucket is how long something takes: 1 is less than 10 ms, and each further step is about three times as long.
// 0: not known.
type LatencyBucket uint8

var paceSteps = [...]time.Duration{
	10 * time.Millisecond, 30 * time.Millisecond, 100 * time.Millisecond, 300 * time.Millisecond, time.Second, 3 * time.Second,
}

const (
	tenfold LatencyBucket = 3 // steps between a time and a tenth of it

	slowStore LatencyBucket = 4 // a store that takes less than 100 ms is never slow
	slowPath  LatencyBucket = 5 // a network that takes less than 300 ms is never slow
)

func paceOf(took time.Duration) LatencyBucket {
	pace := LatencyBucket(1)
	for _, step := range paceSteps {
		if took >= step {
			pace++
		}
	}
	return pace
}

// timings are the last times that something took.
type timings struct {
	last  [5]time.Duration
	count int
}

func (t *timings) add(took time.Duration) {
	t.last[t.count%len(t.last)] = took
	t.count++
}

// pace returns the median, so that one or two hiccups do not count.
func (t *timings) pace() LatencyBucket {
	last := t.last
	known := last[:min(t.count, len(last))]
	if len(known) < 3 {
		return 0
	}
	slices.Sort(known)
	return paceOf(known[len(known)/2])
}

// paces counts nodes by their Pace.
type paces [len(paceSteps) + 2]int

// areTenfold reports whether most of the nodes take a tenth of the time that pace stands for.
func (ps *paces) areTenfold(pace LatencyBucket) bool {
	known, faster := 0, 0
	for i, count := range ps[1:] {
		known += count
		if LatencyBucket(i+1)+tenfold <= pace {
			faster += count
		}
	}
	return 2*faster > known
}

// SlowReason is why a node takes writes badly.
type SlowReason uint8

const (
	SlowDisk   SlowReason = iota + 1 // its store takes ten times as long as other ones
	BadNetwork                       // large messages to it or from it are lost, or everything takes ten times as long
	BadClock                         // it often stands still; package host finds that out
)

// String returns what is wrong, in one word.
func (t SlowReason) String() string { return [...]string{"", "disk", "network", "clock"}[t] }

// speed is what a node knows of its own speed.
type speed struct {
	trouble SlowReason    // 0: the node is not slow
	until   time.Duration // the node is slow: until then at least
	times   uint8         // how often in a row it was slow
	since   time.Duration // since when its disk has been slower than the other ones; 0: it is not

	judged  time.Duration // when judge ran last
	probed  time.Duration // when probePeers last sent something
	peers   int           // how many answered when judge ran last
	arrived time.Duration // when a large message was last known to have arrived at some peer that is not local

	local []partition.NodeID // see localPeers
}

func (s *speed) isSlow() bool { return s.trouble != 0 }

// judge is called at the end of a tick. It finds out whether the network to a peer is bad, and whether this
// node is slow.
func (s *speed) judge(n *Node) {
	paused := n.now-s.judged > n.cfg.SuspectTimeout/2 // this process did not run, so its measurements say nothing
	s.judged = n.now
	if paused {
		s.since = 0
		for _, p := range n.peers {
			p.lateSince = 0
		}
		return
	}
	var stores, paths paces
	told, remote, unreached := false, 0, 0
	s.peers = 0
	for _, p := range n.peers {
		if p.answers() {
			s.peers++
			if !p.isLocal() {
				if remote++; p.isUnreached() {
					unreached++
				}
			}
			stores[p.pace]++
			paths[p.path()]++
			told = told || p.complained != 0 && n.now-p.complained <= 2*n.cfg.ProbeInterval
		}
	}
	for _, p := range n.peers {
		p.judgePath(paths)
	}
	reachesNone := unreached > 1 && unreached == remote
	s.note(n, s.findTrouble(n, &stores, told || reachesNone))
}

// findTrouble returns what is wrong with this node at present; 0: nothing. stores are the stores of the others.
func (s *speed) findTrouble(n *Node, stores *paces, badNetwork bool) SlowReason {
	pace := n.storing.took.pace()
	switch {
	case pace < slowStore || !stores.areTenfold(pace):
		s.since = 0
	case s.since == 0:
		s.since = n.now
	}
	switch {
	case s.since != 0 && (s.isSlow() || n.storing.lastSlow-s.since >= n.cfg.SlowTimeout):
		return SlowDisk
	case badNetwork:
		return BadNetwork
	}
	return 0
}

// maxTimes limits how often the pause is doubled.
const maxTimes = 3

// note begins and ends the time in which the node is slow.
func (s *speed) note(n *Node, trouble SlowReason) {
	wasSlow := s.isSlow()
	if trouble == 0 {
		// A node that hears no other one does not know whether its network is good. Only a large message
		// shows that.
		unknown := s.trouble == BadNetwork && n.now-s.arrived > 2*n.cfg.ProbeInterval && len(n.m.Peers) > 1
		if wasSlow && n.now >= s.until && !unknown {
			s.trouble = 0
			n.sendHeartbeats()
		}
		return
	}
	if !wasSlow {
		if n.now-s.until > n.cfg.SlowCooldown<<maxTimes { // it was fast for long
			s.times = 0
		}
		s.times = min(s.times+1, maxTimes)
	}
	s.trouble = trouble
	s.until = n.now + s.pause(n.cfg.SlowCooldown)
	if !wasSlow {
		n.giveRolesUp()
	}
}

// pause returns how long the node stays slow after the last sign of it. The first time, a bad network needs no
// pause, because a large message that arrives proves that it is good again.
func (s *speed) pause(first time.Duration) time.Duration {
	switch {
	case s.trouble != BadNetwork:
		return first << (s.times - 1)
	case s.times > 1:
		return first << (s.times - 2)
	}
	return 0
}

// slowNodes returns the nodes that take writes badly, as far as this one knows.
func (s *speed) slowNodes(n *Node) map[partition.NodeID]SlowReason {
	slow := make(map[partition.NodeID]SlowReason)
	if s.isSlow() {
		slow[n.cfg.Self] = s.trouble
	}
	for _, p := range n.peers {
		switch { // a slow node may not know the latest map, and then it sends beacons but no grants
		case !n.m.HasPeer(p.id) || n.now-p.heard > 3*n.cfg.ProbeInterval:
		case p.slow && p.pace >= slowStore:
			slow[p.id] = SlowDisk
		case p.slow || p.late || p.down != 0 && n.now-p.down > n.cfg.SlowTimeout: // down, but its beacons arrive
			slow[p.id] = BadNetwork
		}
	}
	return slow
}

// storing watches the store.
type storing struct {
	writes int           // handed out by Node.Writes and not stored yet
	since  time.Duration // when the last ones were stored, or when the first of these were handed out
	took   timings       // of batches
	// longest is the longest time for a batch, of any size. Above Config.SuspectTimeout the store was stuck.
	longest time.Duration
	// lastSlow is when a batch last took as long as on a slow disk. A node without writes measures its disk
	// every 5 s only. If lastSlow did not count, three slow batches after a start would make the node slow
	// for a minute.
	lastSlow time.Duration
	copied   time.Duration // when a piece of a transfer was last stored
}

// isStuck reports whether the store had work for Config.SuspectTimeout and has finished none of it.
func (s *storing) isStuck(n *Node) bool { return s.writes > 0 && n.now-s.since > n.cfg.SuspectTimeout }

// largeBatch is the size in bytes from which the time of a batch says more about the data than about the disk.
const largeBatch = 1 << 20

// stored notes that writes are durable.
func (s *storing) stored(n *Node, writes []Write) {
	bytes := 0
	for i := range writes {
		if writes[i].Chunk != nil {
			s.copied, n.speed.since = n.now, 0
		}
		for j := range writes[i].Entries {
			bytes += writes[i].Entries[j].Size()
		}
	}
	if took := n.now - s.since; s.since >= n.resumed {
		s.longest = max(s.longest, took)
		if bytes < largeBatch {
			s.note(n, took)
		}
	}
	s.writes, s.since = s.writes-len(writes), n.now
}

// note notes how long the store has taken. While a node gets copies, its store has much work, and its times say
// nothing about the disk.
func (s *storing) note(n *Node, took time.Duration) {
	if s.copied != 0 && n.now-s.copied <= n.cfg.SuspectTimeout {
		return
	}
	if s.took.add(took); paceOf(took) >= slowStore {
		s.lastSlow = n.now
	}
}

// StoreProbed says how long the store has taken for a batch that the Node does not know of. So a node without
// writes knows how fast its disk is, too.
func (n *Node) StoreProbed(took, now time.Duration) {
	n.setTime(now)
	n.storing.note(n, took)
}
