package diagnosis

import (
	"slices"
	"strconv"
	"time"

	"pipelinedht/cmd/internal/english"
	"pipelinedht/cmd/internal/member"
	"pipelinedht/cmd/internal/remedy"
	"pipelinedht/cmd/internal/status"
	"pipelinedht/fsm"
	"pipelinedht/partition"
	"pipelinedht/partition/spread"
)

// restartTime is how long a node that is down may merely be restarting. The map cannot tell, because it replaces a
// node at once if writes are waiting for that node.
const restartTime = 30 * time.Second

// offerFewerReplicas advises keeping one replica less, if writes fail for lack of space after the loss of a node. That
// deletes healthy replicas, so it must be certain to help, and must leave each partition at least two.
func (s *evaluation) offerFewerReplicas(m *partition.Map, spaces map[partition.NodeID]partition.Space, replaceAfter time.Duration) {
	lowered := *m
	lowered.Settings.Replicas = m.WantedReplicas() - 1
	fewer, minInSync := lowered.Settings.Replicas, fsm.MinInSync(&lowered)
	staysShort := func(row *partition.Row) bool { return len(spread.Up(m, row.InSync, 0)) < min(row.MinInSync, minInSync) }
	if fewer < 2 || !s.writesWaitForSpace(m) || member.CountRows(m, staysShort) > 0 || !s.replicasFit(&lowered, spaces) {
		return
	}

	var lost []status.NodeStatus
	for _, n := range s.Nodes {
		p, _ := m.Peer(n.ID)
		_, reportsSpace := spaces[n.ID]
		isRestarting := n.Since == nil || time.Since(*n.Since) < min(replaceAfter, restartTime)
		switch {
		case p.State == partition.Replaced && !n.Responsive && !isRestarting:
			lost = append(lost, n)
		case p.MarkedDown: // the operator has given the node up
		case m.IsDown(n.ID) || !reportsSpace || n.Damaged > 0:
			return
		}
	}

	first := remedy.Advisef("%s or %s", addNode, remedy.AddSpace.As("space"))
	if slices.ContainsFunc(s.Nodes, isInMemory) {
		first = remedy.Advisef("%s", addNode)
	}
	if len(lost) > 0 {
		first = remedy.Advisef("%s, or %s", remedy.Start.As("bring "+formatNames(lost)+" back", namesOf(lost)...), first)
	} else if s.NoRoom == 0 { // not even a forgotten node's replicas are missing
		return
	}
	s.addReason("writes fail for lack of space: %s; if that takes too long, keep one replica less: %s; "+
		"that deletes replicas, and losing only %s can then lose acknowledged writes; when there is space again: dht config replicas %d",
		first, remedy.LowerReplicas.Command(strconv.Itoa(fewer)), english.Count(minInSync, "more node", "more nodes"), m.Settings.Replicas)
}

// writesWaitForSpace reports whether some partitions reject writes for lack of space, and no repair is underway that
// could change that.
func (s *evaluation) writesWaitForSpace(m *partition.Map) (waiting bool) {
	full := s.fullNodes()
	for i := range m.Rows {
		row := &m.Rows[i]
		if !rejectsValues(m, row, full) {
			continue
		}

		isBuilding := func(id partition.NodeID) bool { return !slices.Contains(row.InSync, id) && !slices.Contains(full, id) }
		if slices.ContainsFunc(row.Target, isBuilding) {
			return false
		}
		waiting = true
	}
	return waiting
}

// replicasFit reports whether all replicas that m asks for fit on the active nodes, outside their repair reserves. It
// assumes that all partitions have the mean size. Unlike partition.Shortfall, it does not count on replicas that are
// already inside a reserve, because a node has to shed those before it is safe from being full.
func (s *evaluation) replicasFit(m *partition.Map, spaces map[partition.NodeID]partition.Space) bool {
	partitions, size := int64(len(m.Rows)), s.meanReplicaBytes(spaces)+1
	var slots int64
	for _, p := range m.Peers {
		if p.State == partition.Active {
			slots += min(partitions, spaces[p.ID].Capacity/size)
		}
	}
	return slots >= partitions*int64(m.Settings.Replicas)
}
