package fsm

import "fmt"

// Refusal says why a command was refused. A refused command has changed nothing. Snapshots contain the
// numbers, so new ones are only appended. Use errors.Is with the constants.
type Refusal uint8

const (
	ErrVoid        Refusal = iota + 1
	ErrInvalid             // the command contradicts itself, for example by a zero id: the proposer has a bug
	ErrUnknownPeer         // the proposer, or the peer that the command names, is not a peer yet, or not any more
	ErrStale               // one of them has another incarnation now
	ErrNameTaken           // at another address; choose another name
	ErrIDTaken             // by a peer that came by another join; join with a new id
	ErrDeparting           // wait, or ask the other cluster
	ErrBarred              // or the join id is another joiner's, or the node id a former peer's; join with new ids
	ErrJoined              // too late to abort the join; go on with it, or leave
	ErrNotAlone            // only the last node of a cluster may depart; leave first
	ErrLastPeer            // none that has come up; wait for one
	ErrLastCopy            // start the peer again, so that it can hand the copy over, or give the copy up
	ErrNotDown             // so it can be neither replaced nor forgotten; let it leave
	ErrOldRelease
	ErrNoZone
	ErrNotUpgraded // the command needs a level that the cluster does not have yet
	ErrForgotten
)

var refusals = [...]string{
	ErrVoid:        "number not above the proposer's last",
	ErrInvalid:     "malformed command",
	ErrUnknownPeer: "not a peer of this cluster",
	ErrStale:       "not the peer's present incarnation",
	ErrNameTaken:   "the name is taken by a live peer",
	ErrIDTaken:     "the id is taken by another peer",
	ErrDeparting:   "the cluster is about to join another one",
	ErrBarred:      "the join was aborted or is over",
	ErrJoined:      "the join has gone through",
	ErrNotAlone:    "the cluster has other peers",
	ErrLastPeer:    "no other active peer would remain",
	ErrLastCopy:    "the peer is down with the only in-sync replica of a partition",
	ErrNotDown:     "the peer is not down",
	ErrOldRelease:  "the cluster uses features of a newer release: start this node with the release of the others",
	ErrNoZone:      "this node has no zone, and each node of the cluster has one: start it with the zone where it is, such as --zone eu-1a",
	ErrNotUpgraded: "a node of the cluster runs an older release: upgrade it first",
	ErrForgotten:   "the node was removed for good, by dht forget or by another node with its name",
}

func (r Refusal) Error() string {
	if int(r) < len(refusals) && refusals[r] != "" {
		return refusals[r]
	}
	return fmt.Sprintf("refused for reason %d, unknown to this version", uint8(r))
}
