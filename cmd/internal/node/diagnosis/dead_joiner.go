package diagnosis

import (
	"pipelinedht/cmd/internal/member"
	"pipelinedht/cmd/internal/remedy"
	"pipelinedht/fsm"
	"pipelinedht/partition"
)

// isDeadJoiner reports whether a down node raises the replicas that a write needs, although it has never held all its own, so
// that no other node can be spared. That is the state after a third node has died while joining.
func isDeadJoiner(m *partition.Map, id partition.NodeID) bool {
	minimum, up := fsm.MinInSync(m), m.ActivePeers()
	if fsm.MinInSync(m.Without(id)) == minimum || up > minimum || up == 0 { // dht forget requires an active node
		return false
	}
	return member.CountRows(m, func(row *partition.Row) bool { return row.MinInSync == minimum && !row.HasData(id) }) > 0
}

func deadJoinerRemedy(name string) remedy.Advice {
	return remedy.Advisef("; it has not received all its replicas, but counts as a member, so writes stop while any other node is down; %s",
		startOrForget(name))
}
