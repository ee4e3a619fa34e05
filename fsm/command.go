package fsm

import (
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"reflect"
	"strings"

	"pipelinedht/partition"
)

// header says who proposed a command. Commands of one proposer are ordered by incarnation, then number.
type header struct {
	Proposer    partition.NodeID      `json:"Proposer"`
	Incarnation partition.Incarnation `json:"Incarnation"`
	Number      uint64                `json:"Number"` // from 1; 0 for the bootstrap
}

func (h header) after(p lastCommand) bool {
	return h.Incarnation > p.Incarnation || h.Incarnation == p.Incarnation && h.Number > p.Number
}

// command is one change of the state that a node proposes. Its exported fields are in the log. Nodes propose
// the exported ones by Raft.Propose.
type command interface {
	// apply judges the command, and carries it out if it returns 0. With a Refusal, nothing has changed.
	apply(e *edit) Refusal
}

// kinds has each type of command by its name in the log.
var kinds = map[string]reflect.Type{
	"bootstrap":     reflect.TypeFor[bootstrap](),
	"add peer":      reflect.TypeFor[AddPeer](),
	"abort join":    reflect.TypeFor[AbortJoin](),
	"import done":   reflect.TypeFor[ImportDone](),
	"departing":     reflect.TypeFor[Departing](),
	"stay":          reflect.TypeFor[Stay](),
	"remove peer":   reflect.TypeFor[RemovePeer](),
	"forget peer":   reflect.TypeFor[ForgetPeer](),
	"peer up":       reflect.TypeFor[peerUp](),
	"peer state":    reflect.TypeFor[peerState](),
	"change copies": reflect.TypeFor[changeCopies](),
	"close stamp":   reflect.TypeFor[closeStamp](),

	"change settings": reflect.TypeFor[ChangeSettings](),
	"cancel leave":    reflect.TypeFor[CancelLeave](),
	"limit replicas":  reflect.TypeFor[LimitReplicas](),
}

// levelOf returns the level that the cluster must have before a command may enter the log. A node of an older
// release would stop at it.
func levelOf(c command) partition.Level {
	switch c.(type) {
	case *ChangeSettings, *CancelLeave, *LimitReplicas:
		return partition.CapacityLevel
	}
	return 0
}

// entry is a command in the form that the log has.
type entry struct {
	header
	Kind    string          `json:"Kind"`
	Command json.RawMessage `json:"Command"`
	By      string          `json:"By,omitempty"` // the client that has asked for it
}

func encodeCommand(h header, c command) []byte {
	return seal(entry{header: h, Kind: kindOf(c), Command: marshal(c)})
}

func kindOf(c command) string {
	for kind, t := range kinds {
		if t == reflect.TypeOf(c).Elem() {
			return kind
		}
	}
	panic(fmt.Sprintf("%T is not in kinds", c))
}

func decodeCommand(b []byte) (header, command, error) {
	h, c, _, err := decodeEntry(b)
	return h, c, err
}

// decodeEntry is decodeCommand, and also returns the client that has asked for the command.
func decodeEntry(b []byte) (h header, c command, client string, err error) {
	var e entry
	if err := unseal(b, &e); err != nil {
		return h, nil, "", err
	}
	kind, first := strings.CutPrefix(e.Kind, firstRelease)
	t, ok := kinds[kind]
	if !ok {
		return h, nil, "", fmt.Errorf("%w: unknown command %q", ErrNewerFormat, e.Kind)
	}
	c = reflect.New(t).Interface().(command)
	err = json.Unmarshal(e.Command, c)
	if first {
		c = firstCommand{c}
	}
	return e.header, c, e.By, err
}

func readState(from io.Reader) (*State, error) {
	s := new(State)
	b, err := io.ReadAll(from)
	if err == nil {
		err = unseal(b, s)
	}
	return s, err
}

// Commands, snapshots and calls between nodes are JSON in an envelope:
//
//	version   1 byte, formatVersion
//	checksum  4 bytes, big endian: CRC-32C of version and JSON
//	JSON
//
// JSON is good enough, because none of them is in the path of a request, and people can read it. The checksum
// goes with an entry from its proposer to every node that applies it.
const formatVersion = 1

var (
	// ErrNewerFormat means that a newer version of the program wrote a log entry or snapshot. Run that
	// version, or a newer one.
	ErrNewerFormat = errors.New("written by a newer version of the program")

	errCorrupt = errors.New("corrupt encoding")
	castagnoli = crc32.MakeTable(crc32.Castagnoli)
)

func checksum(version byte, body []byte) uint32 {
	return crc32.Update(crc32.Checksum([]byte{version}, castagnoli), castagnoli, body)
}

func seal(v any) []byte {
	body := marshal(v)
	b := make([]byte, 0, 5+len(body))
	b = binary.BigEndian.AppendUint32(append(b, formatVersion), checksum(formatVersion, body))
	return append(b, body...)
}

func unseal(b []byte, v any) error {
	switch {
	case len(b) < 5 || checksum(b[0], b[5:]) != binary.BigEndian.Uint32(b[1:]):
		return fmt.Errorf("%w: %d bytes fail their checksum", errCorrupt, len(b))
	case b[0] != formatVersion:
		return fmt.Errorf("%w: format %d, this one knows %d", ErrNewerFormat, b[0], formatVersion)
	}
	if err := json.Unmarshal(b[5:], v); err != nil {
		return fmt.Errorf("%w: %w", errCorrupt, err)
	}
	return nil
}

// marshal encodes one of this package's types. Encoding them cannot fail.
func marshal(v any) []byte {
	b, err := json.Marshal(v)
	if err != nil {
		panic(err)
	}
	return b
}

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
