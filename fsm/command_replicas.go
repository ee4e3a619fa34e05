package fsm

import (
	"slices"

	"pipelinedht/partition"
)

// maxChanges bounds the changes in one command, so that it always fits a frame of 1 MiB.
const maxChanges = 2048

// changeReplicas changes primaries and in-sync sets. Every change is judged alone, against what the ones before
// it left, and a refused one is left out.
type changeReplicas struct {
	Changes []partition.Change `json:"Changes"`
}

func (c *changeReplicas) apply(e *edit) Refusal {
	if len(c.Changes) > maxChanges && !e.legacy { // the first release took more
		return ErrInvalid
	}
	wanted := e.Map.WantedCopies()
	for i := range c.Changes {
		if ch := &c.Changes[i]; isChangeAllowed(e.Map, e.header.Proposer, ch) {
			e.applyChange(ch, wanted)
		}
	}
	return 0
}

// isChangeAllowed judges one change, proposed by a peer in its present incarnation.
//
//   - It is void unless the row's epoch is the expected one.
//   - The new primary was in sync, so it has every acknowledged write.
//   - Only the primary knows which copy has caught up, so only it adds members.
//   - A primary that hands over stays in the set, and its successor drops it. The old primary may have
//     acknowledged writes that the successor must hear of first.
//   - Any other node proposes only to take over, and its change also drops the primary. So in no epoch can
//     two copies both believe that they are primary and in sync.
func isChangeAllowed(m *partition.Map, proposer partition.NodeID, ch *partition.Change) bool {
	if int(ch.Partition) >= len(m.Table) {
		return false
	}
	row := &m.Table[ch.Partition]
	if row.Epoch != ch.Epoch || !slices.Contains(row.InSync, ch.Primary) || !slices.Contains(ch.InSync, ch.Primary) {
		return false
	}
	keepsPrimary := slices.Contains(ch.InSync, row.Primary)
	if proposer == row.Primary && !keepsPrimary || proposer != row.Primary && (keepsPrimary || proposer != ch.Primary) {
		return false
	}
	for i, id := range ch.InSync {
		if i > 0 && ch.InSync[i-1] >= id {
			return false
		}
		if slices.Contains(row.InSync, id) {
			continue
		}
		if p, ok := m.Peer(id); !ok || p.State == partition.Leaving || proposer != row.Primary {
			return false
		}
	}
	return true
}

// applyChange carries out a permitted change. The minimum in-sync rises only with a change that gives the row all
// the wanted copies. Otherwise a row could fall below its minimum because a peer joins.
func (e *edit) applyChange(ch *partition.Change, wanted int) {
	prev := e.Map.Table[ch.Partition]
	newTerm := prev.Primary != ch.Primary || ch.NewTerm
	if !newTerm && slices.Equal(prev.InSync, ch.InSync) {
		return
	}
	row := e.row(ch.Partition)
	row.Primary, row.InSync, row.Epoch = ch.Primary, ch.InSync, partition.Epoch(e.version)
	if row.Unclean && ch.Decline {
		e.lost = append(e.lost, ch.Partition)
		return
	}
	row.Unclean = false
	if newTerm {
		e.beginTerm(row)
	}
	if len(row.InSync) >= wanted {
		markComplete(row, wanted)
	} else {
		// A replica that has only moved away is deleted, and must not keep its space.
		moved := func(id partition.NodeID) bool { return !slices.Contains(row.Target, id) && !e.Map.IsSilent(id) }
		e.setFormer(row, slices.Concat(slices.DeleteFunc(slices.Clone(prev.InSync), moved), prev.Former))
	}
	e.lostReplica = e.lostReplica || len(row.InSync) < len(prev.InSync)
}

// markComplete is for a row that has all the wanted replicas in sync.
func markComplete(row *partition.Row, wanted int) {
	row.MinInSync, row.Former = max(row.MinInSync, minInSync(wanted)), nil
}
