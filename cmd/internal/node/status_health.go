package node

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"pipelinedht/cmd/internal/english"
	"pipelinedht/cmd/internal/member"
	"pipelinedht/cmd/internal/shell"
	"pipelinedht/partition"
	"pipelinedht/partition/health"
	"pipelinedht/partition/spread"
)

// Health is a cluster's state in one word.
type Health string

const (
	Healthy  Health = "healthy"
	Degraded Health = "degraded" // all keys are served, but something is missing
	Failing  Health = "failing"  // some requests cannot be served
)

// noKeysSummary is the worst Status.Summary.
const noKeysSummary = "no key can be read or written"

// evaluate sets Health, Summary, Reasons and Notes. dht status and the console show them in this order: the impact
// on clients, what is missing, what to do. Each "; " starts a new line there.
//
// problem describes a quorum loss or unserved partitions, with advice, or is "" (member.Quorum.Problem).
// noLeader is true if this node has no Raft leader.
func (s *Status) evaluate(m *partition.Map, problem string, noLeader bool, replaceAfter time.Duration) {
	s.Reasons = []string{}
	s.evaluateKeys(m, noLeader)
	down := slices.DeleteFunc(slices.Clone(s.Nodes), func(n NodeStatus) bool { return n.State != NodeDown })
	wholeZone := s.isWholeZone(down)
	manyDown := len(down) > 2 && !wholeZone
	if manyDown {
		s.reportManyDown(down, problem)
	} else if problem != "" {
		s.addReason("%s", problem)
	}
	if wholeZone {
		s.reportZoneDown(down, m, problem, replaceAfter)
	}
	for i := range s.Nodes {
		if s.Nodes[i].State != NodeDown {
			s.evaluateNode(&s.Nodes[i], m, problem, noLeader)
		} else if !manyDown && !wholeZone {
			s.addReason("%s%s", s.Nodes[i].downPhrase(), s.Nodes[i].downRemedy(m, problem, replaceAfter, s.shortfallPhrase(s.Nodes[i].Name, "")))
		}
		if slow := s.Nodes[i].slow; slow != "" {
			s.addReason("%s %s", s.Nodes[i].Name, slowExplanations[slow])
		}
	}
	s.reportStuckLocks()
	s.evaluateSpace()
	if s.Health == Degraded && len(s.Reasons) == 0 {
		s.addReason("the nodes are rebuilding the missing replicas")
	}
	if s.Health != Healthy && !noLeader {
		s.reportSingleZoneWrites(m)
	}
	if s.Health == Healthy {
		s.Summary += fmt.Sprintf(", and have %s%s", english.Count(m.WantedCopies(), "replica", "replicas"), s.storagePhrase())
		s.evaluateZones(m)
	}
}

// evaluateZones notes what a healthy cluster would lose with a whole zone. That does not degrade it, because often
// the operator cannot do better: of two zones, one always has at least half of the voters.
func (s *Status) evaluateZones(m *partition.Map) {
	addNote := func(format string, args ...any) { s.Notes = append(s.Notes, fmt.Sprintf(format, args...)) }
	nodes, voters, totalVoters := make(map[string][]NodeStatus), make(map[string]int), 0
	for _, n := range s.Nodes {
		if n.State != NodeLeaving {
			nodes[n.Zone] = append(nodes[n.Zone], n)
		}
		if n.Voter {
			voters[n.Zone]++
			totalVoters++
		}
	}
	zones := slices.SortedFunc(maps.Keys(nodes), func(a, b string) int {
		return cmp.Or(cmp.Compare(len(nodes[a]), len(nodes[b])), cmp.Compare(a, b))
	})
	if zoneless := nodes[""]; len(zoneless) > 0 {
		if len(zones) > 1 {
			addNote("replicas are not spread over the zones yet, because these nodes have no zone: %s; start them again with --zone", formatNames(zoneless))
		}
		return
	}
	if len(zones) == 1 {
		addNote("if zone %s fails, no key can be read or written, because all nodes are there; start nodes in other zones", zones[0])
		return
	}
	critical := slices.DeleteFunc(slices.Clone(zones), func(zone string) bool { return 2*(totalVoters-voters[zone]) > totalVoters })
	if len(critical) > 0 {
		where := "another zone"
		if len(zones) == 2 {
			where = "a third zone"
		}
		addNote("if zone %s fails, keys cannot be read or written, because Raft would lose its quorum; start a node in %s",
			strings.Join(critical, " or "), where)
	}
	remedy := "start more nodes in zone " + zones[0] // the smallest one
	if !s.Settled {
		remedy = "the nodes are rebalancing"
	}
	singleZone := 0
	for _, count := range m.UnservedWithout() {
		singleZone += count
	}
	switch lacking := m.LackingZones(); {
	case m.WantedCopies() == 1:
		addNote("if any zone fails, some keys cannot be read or written, because each key has only one replica")
	case singleZone > 0:
		addNote("%s all replicas in one zone: if it fails, they cannot be read or written; %s", s.partitionsPhrase(singleZone, "has", "have"), remedy)
	case lacking > 0:
		addNote("%s replicas in fewer zones than possible, because the zones differ too much in size; %s", s.partitionsPhrase(lacking, "has", "have"), remedy)
	}
	if s.Settled && len(zones) == 2 {
		remedy = "start nodes in a third zone"
	}
	s.noteZonesThatStopWrites(m, critical, remedy)
}

// noteZonesThatStopWrites notes the zones whose loss would leave partitions below their minimum in sync. It leaves out
// the critical ones, whose loss is known to be worse.
func (s *Status) noteZonesThatStopWrites(m *partition.Map, critical []string, remedy string) {
	unwritable := unwritableWithout(m)
	for _, zone := range critical {
		delete(unwritable, zone)
	}
	if len(unwritable) == 0 {
		return
	}
	if m.Level < partition.HalfInSyncLevel && m.WantedCopies() > 3 {
		remedy = "upgrade all nodes, so that a write needs only half of the replicas"
	}
	zones := strings.Join(slices.Sorted(maps.Keys(unwritable)), " or ")
	worst := slices.Max(slices.Collect(maps.Values(unwritable)))
	s.Notes = append(s.Notes, fmt.Sprintf("if zone %s fails, up to %s no writes, because too few replicas are in other zones; %s",
		zones, s.partitionsPhrase(worst, "takes", "take"), remedy))
}

// unwritableWithout returns, by zone, how many partitions would be served but take no writes if that zone failed.
// Zones without such partitions have no entry.
func unwritableWithout(m *partition.Map) map[string]int {
	unwritable, inZone := make(map[string]int), make(map[string]int)
	for i := range m.Table {
		row := &m.Table[i]
		clear(inZone)
		for _, id := range row.InSync {
			p, _ := m.Peer(id)
			inZone[p.Zone]++
		}
		for zone, lost := range inZone {
			left := len(row.InSync) - lost
			if left > 0 && left < row.MinInSync {
				unwritable[zone]++
			}
		}
	}
	delete(unwritable, "") // only a leaving peer can lack a zone
	return unwritable
}

// reportSingleZoneWrites says which partitions acknowledge writes in one zone, although the cluster has more.
func (s *Status) reportSingleZoneWrites(m *partition.Map) {
	isOther := func(p partition.Peer) bool { return p.State != partition.Leaving && p.Zone != m.Peers[0].Zone }
	if !m.HasZones() || m.WantedCopies() == 1 || !slices.ContainsFunc(m.Peers, isOther) {
		return
	}
	singleZone := member.CountRows(m, func(row *partition.Row) bool {
		return !row.IsShort() && !m.IsSilent(row.Primary) && spread.Of(m, row.InSync) < spread.TwoZones
	})
	if singleZone > 0 {
		s.addReason("%s writes in one zone alone; if that zone is lost too, so are these writes", s.partitionsPhrase(singleZone, "acknowledges", "acknowledge"))
	}
}

// addReason adds a reason why the cluster is not healthy.
func (s *Status) addReason(format string, args ...any) {
	if s.Health == Healthy {
		s.Health = Degraded
	}
	s.Reasons = append(s.Reasons, fmt.Sprintf(format, args...))
}

// isWholeZone reports whether the down nodes are exactly those of one zone. A zone of one node is reported as a node.
func (s *Status) isWholeZone(down []NodeStatus) bool {
	return len(down) > 1 && down[0].Zone != "" && !slices.ContainsFunc(s.Nodes, func(n NodeStatus) bool {
		return (n.State == NodeDown) != (n.Zone == down[0].Zone)
	})
}

// reportZoneDown says that a whole zone is down, and what becomes of it.
func (s *Status) reportZoneDown(down []NodeStatus, m *partition.Map, problem string, replaceAfter time.Duration) {
	zone := down[0] // stands in for the zone, to reuse the phrases for a node
	zone.Name = "zone " + zone.Zone
	downFor := zone.downPhrase()
	zone.Name = "NAME" // the placeholder in "dht forget NAME"
	remedy := zone.downRemedy(m, problem, replaceAfter, s.shortfallPhrase("", zone.Zone))
	if problem != "" { // problem says what to do if its data is lost
		remedy = "; if only the network to it is cut, mend that: its data is not lost"
	}
	s.addReason("%s, with %s%s", downFor, formatNames(down), remedy)
}

// reportManyDown says that many nodes are down, then what to do, and last which ones they are.
func (s *Status) reportManyDown(down []NodeStatus, problem string) {
	who, remedy, _ := strings.Cut(problem, "; ")
	if problem == "" {
		who, remedy = "down: "+formatNames(down), "start them again, or remove them for good: dht forget NAME"
	}
	if remedy != "" {
		remedy = "; " + remedy
	}
	s.addReason("%d of %d nodes are down%s", len(down), len(s.Nodes), remedy)
	s.addReason("%s", who)
}

// evaluateKeys sets Health and Summary by which keys can be read and written.
func (s *Status) evaluateKeys(m *partition.Map, noLeader bool) {
	waiting, failoverOverdue := 0, false // waiting counts the partitions whose primary does not respond
	for _, n := range s.Nodes {
		if !n.Answers {
			waiting += n.Primaries
			failoverOverdue = failoverOverdue || n.State == NodeDown && n.Primaries > 0 // failover usually comes before a node is marked down
		}
	}
	underReplicated, unwritable, full := 0, member.CountUnwritable(health.View{Map: m}), s.countFull(m)
	for missing, count := range s.Lacking {
		if missing < m.WantedCopies() { // the others are unserved
			underReplicated += count
		}
	}
	isServing := func(n NodeStatus) bool { return n.NodeReport != nil && n.Serving }
	s.Health = Failing
	switch {
	case s.Unserved > 0 && s.Unserved == s.Partitions, !slices.ContainsFunc(s.Nodes, isServing):
		s.Summary = noKeysSummary
	case s.Unserved > 0:
		s.Summary = s.partitionsPhrase(s.Unserved, "cannot", "cannot") + " be read or written"
	case waiting > 0:
		s.Summary = "requests for " + s.partitionsPhrase(waiting, "may wait", "may wait") + " until another node takes over"
		if !failoverOverdue {
			s.Health = Degraded
		}
	case unwritable > 0:
		s.Summary = s.readsPhrase() + s.partitionsPhrase(unwritable, "takes", "take") + " no writes until another replica is in sync"
	case full > 0:
		s.Summary = s.readsPhrase() + s.partitionsPhrase(full, "takes", "take") + " no new values, because there is no space"
	case s.locks.Keys > 0:
		s.Summary = s.locksSummary()
	default:
		s.Health, s.Summary = Healthy, "all keys can be read and written"
		if underReplicated > 0 {
			s.Health, s.Summary = Degraded, s.Summary+", but "+s.partitionsPhrase(underReplicated, "has", "have")+" too few replicas"
		}
		return
	}
	if noLeader { // other nodes may know better
		s.Summary += " through " + s.AnsweredBy
	}
}

// countFull counts the partitions that take no new values: their primary is full, or too few replicas or zones
// have space.
func (s *Status) countFull(m *partition.Map) int {
	var full []partition.NodeID
	for _, n := range s.Nodes {
		if n.isFull() {
			full = append(full, n.ID)
		}
	}
	if len(full) == 0 {
		return 0
	}
	return member.CountRows(m, func(row *partition.Row) bool {
		free := slices.DeleteFunc(slices.Clone(row.InSync), func(id partition.NodeID) bool { return slices.Contains(full, id) })
		return !slices.Contains(free, row.Primary) || len(free) < row.MinInSync ||
			spread.Required(m, row, 0) == spread.TwoZones && spread.Of(m, free) < spread.TwoZones
	})
}

// partitionsPhrase returns "614 of 1,024 partitions" with a verb.
func (s *Status) partitionsPhrase(partitions int, singular, plural string) string {
	verb := plural
	if partitions == 1 {
		verb = singular
	}
	return fmt.Sprintf("%s of %s partitions %s", formatCount(partitions), formatCount(s.Partitions), verb)
}

// storagePhrase says whether the replicas are on disk or in memory, or "" if an older release does not report it.
func (s *Status) storagePhrase() string {
	counts := make(map[string]int)
	for _, node := range s.Nodes {
		if node.NodeReport != nil {
			counts[node.Storage]++
		}
	}
	switch {
	case counts[""] > 0:
		return ""
	case counts[onDisk] == 0:
		return " in memory; they are lost when all nodes stop: to keep them, start nodes with --data-dir"
	case counts[inMemory] > 0:
		return ", some of them only in memory"
	}
	return " on disk"
}

// evaluateNode says what is wrong with a node that is not down.
func (s *Status) evaluateNode(node *NodeStatus, m *partition.Map, problem string, noLeader bool) {
	p, _ := m.Peer(node.ID)
	switch {
	case !node.Answers:
		// A node that has just joined responds in a moment, or is soon marked down. Without a leader, problem names
		// the unreachable nodes.
		if !p.Importing && !noLeader {
			s.addReason("%s does not answer %s", node.Name, s.AnsweredBy)
		}
		return
	case p.Importing && !node.Serving: // it is in the map already, and serves in a moment
	case node.NotReady != "" && !node.CatchingUp && problem == "":
		s.addReason("%s is not ready: %s", node.Name, node.NotReady)
	case node.Damaged > 0:
		s.addReason("%s has %s on its disk: its log names the file", node.Name, english.Count(node.Damaged, "damaged replica", "damaged replicas"))
	}
	if node.isFull() && node.NotReady == "" {
		s.addReason("%s is full, and stays ready because no other node is better off; %s", node.Name, fullRemedy(node.Storage))
	}
	for _, file := range node.Unusable {
		s.addReason("%s cannot use %v: its log says why", node.Name, file)
	}
}

// fullRemedy says what to do about a full node with that NodeReport.Storage.
func fullRemedy(storage string) string {
	if storage == inMemory {
		return "delete keys, add a node, or start it with a higher memory limit"
	}
	return "delete keys, add a node, or free space on its disk"
}

// slowExplanations says for each NodeReport.Slow what it means, and what to do.
var slowExplanations = map[string]string{
	"disk": "has a slow disk: it takes ten times as long as the others, which write without it as far as they can; " +
		"look at the disk, or replace the node",
	"network": "has a bad network: large messages get lost, or take ten times as long as elsewhere; the others write " +
		"without this node as far as they can; look for a wrong MTU first",
	"clock": "has a clock that jumps again and again, and requests wait each time: its machine is paused, " +
		"or two programs set its time",
}

// downPhrase says that a node is down, and for how long if that is known.
func (s *NodeStatus) downPhrase() string {
	if s.Since == nil {
		return s.Name + " is down"
	}
	return fmt.Sprintf("%s has been down for %s", s.Name, formatDuration(time.Since(*s.Since)))
}

// downRemedy says what will happen to a down node, or what to do. It is "" if problem covers that for all nodes.
// shortfall is from Status.shortfallPhrase.
func (s *NodeStatus) downRemedy(m *partition.Map, problem string, replaceAfter time.Duration, shortfall string) string {
	up := 0
	for _, p := range m.Peers {
		if p.State == partition.Active {
			up++
		}
	}
	switch p, _ := m.Peer(s.ID); {
	case problem != "":
	case p.State == partition.Replaced:
		return "; start it again, or remove it for good: dht forget " + shell.Operand(s.Name)
	case up < m.WantedCopies():
		return "; start it again, or let another node join"
	case p.State == partition.Down && s.Since != nil:
		return fmt.Sprintf("; the others rebuild its replicas if it is not back in %s%s", formatDuration(replaceAfter-time.Since(*s.Since)), shortfall)
	}
	return ""
}
