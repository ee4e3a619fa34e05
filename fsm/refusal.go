package fsm

import "fmt"

// Refusal is the reason why the state machine rejected a command. A rejected command has changed nothing. Snapshots
// store the numeric values, so add constants only at the end. Compare with errors.Is.
type Refusal uint8

const (
	ErrVoid        Refusal = iota + 1
	ErrInvalid             // a malformed command, such as one with a zero ID; the proposer has a bug
	ErrUnknownPeer         // the proposer, or the peer that the command names, is not yet or no longer a peer
	ErrStale               // the proposer, or the peer that the command names, has a different incarnation
	ErrNameTaken           // an active peer at another address has the name; choose another
	ErrIDTaken             // a peer with a different join ID has the node ID; join with a new ID
	ErrDeparting           // the cluster's only node is joining another cluster; wait, or join that cluster
	ErrBarred              // the join ID is aborted or in use, or the node ID is a former peer's; use new IDs
	ErrJoined              // too late to abort the join; complete it, or leave
	ErrNotAlone            // only the last node of a cluster may depart; leave first
	ErrLastPeer            // no other peer is active; wait until one is
	ErrLastReplica         // restart the peer so that it can hand the replica over, or give the replica up
	ErrNotDown             // only a peer that is down can be replaced or forgotten; let it leave instead
	ErrOldRelease
	ErrNoZone
	ErrNotUpgraded // no longer returned; the numbers of refusals are stored
	ErrForgotten
	ErrTooManySchedules
	ErrTooFewUp
	ErrJoinedSince // another node has joined since the joiner compared its keys with the cluster's; compare again
)

var refusals = [...]string{
	ErrVoid:        "the proposal is a duplicate, or was superseded by a later proposal",
	ErrInvalid:     "malformed command",
	ErrUnknownPeer: "not a peer of this cluster",
	ErrStale:       "the command refers to another incarnation (start) of the peer",
	ErrNameTaken:   "the name is taken by a live peer",
	ErrIDTaken:     "the id is taken by another peer",
	ErrDeparting:   "the cluster is about to join another one",
	ErrBarred:      "the join was aborted or has already ended",
	ErrJoined:      "the join has already succeeded",
	ErrNotAlone:    "the cluster has other peers",
	ErrLastPeer:    "no other active peer would remain",
	ErrLastReplica: "the peer is down, and has the only in-sync replica of a partition",
	ErrNotDown:     "the peer is not down",
	ErrOldRelease:  "the cluster uses features of a newer release: start this node with the same release as the other nodes",
	ErrNoZone:      "this node has no zone, but every node of the cluster has one: start it with its zone, such as --zone eu-1a",
	ErrNotUpgraded: "a node of the cluster runs an older release: upgrade it first",
	ErrForgotten:   "the node was removed permanently, by dht forget or by another node with its name",
	ErrTooFewUp:    "too few nodes would stay up",
	ErrJoinedSince: "another node has joined since this node compared its keys with the cluster's",

	ErrTooManySchedules: "the cluster already monitors the maximum number of backup repositories: drop one with dht status --clear-backup REPOSITORY",
}

func (r Refusal) Error() string {
	if int(r) < len(refusals) && refusals[r] != "" {
		return refusals[r]
	}
	return fmt.Sprintf("refused for reason %d, unknown to this version", uint8(r))
}
