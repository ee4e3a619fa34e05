package httpapi

import (
	"context"
	"fmt"
	"net/http"
	"strconv"
	"strings"
	"time"

	"pipelinedht/partition"
	"pipelinedht/partition/kv"
)

// Cluster is this node among its peers, behind /dht.
type Cluster interface {
	// Peers returns the names of all peers. This node's own name is the first, and the others are sorted. The
	// caller must not change the list.
	Peers() []string

	// Join joins the cluster of the first usable contact. If this node has peers already, it leaves them
	// first. Join returns when the data is rebalanced and this node's own data is imported. When ctx ends,
	// Join stops waiting, but the steps that have begun are still finished or undone.
	//
	// Errors: ErrJoin, ErrConflict, and partition's ErrUnavailable (nothing changed) and ErrUnknown. The text
	// says whether this node is in a cluster now.
	Join(ctx context.Context, contacts []Contact) (JoinReport, error)

	// Leave leaves the present cluster. It returns when the other nodes are stable and this node stands
	// alone. If it stands alone already, Leave returns at once. After that, the node is not ready, unless
	// alone says that it will be used alone. ctx and errors are as with Join.
	Leave(ctx context.Context, alone bool) error

	// Forget removes a peer that is gone for good, by name or id. If only that peer has the data of some
	// partitions, Forget refuses, unless loseData is set. With loseData these partitions start again empty.
	//
	// Errors: ErrNoPeer, ErrConflict, and partition's ErrUnavailable (nothing changed) and ErrUnknown.
	Forget(ctx context.Context, name string, loseData bool) (ForgetReport, error)

	// Recovery returns the data that Recover would keep, for JSON. Errors are as with Recover.
	Recovery() (any, error)

	// Recover makes this node stand alone, with the data that is certainly valid. It is for a node whose
	// cluster has lost its majority. If the cluster has its majority, Recover returns ErrConflict.
	Recover(ctx context.Context) error

	// Raft and Status return the content of /dht/raft and /dht/status, for JSON. Status asks other nodes, for
	// a second at most. It shows only those hot keys that the client may read.
	Raft() any
	Status(ctx context.Context, mayRead func(key string) bool) any

	// Ring returns the map that this node uses, nil before it has one.
	Ring() *partition.Map

	// AwaitRing returns the map that this node uses. If the node has just started and has none, AwaitRing
	// waits for it. It returns partition.ErrUnavailable if no map comes.
	AwaitRing(ctx context.Context) (*partition.Map, error)

	// Serving returns nil if this node answers requests for keys, and otherwise the reason.
	Serving() error

	// Ready returns nil if the node serves, has caught up since its start, and is not about to stop. Then
	// clients may use it, and it is safe to stop another node. Otherwise the error says what the node waits
	// for.
	Ready() error
}

// LeaveCanceler is a Cluster that can take back a leave.
type LeaveCanceler interface {
	// CancelLeave makes a node that is leaving a full member again. Calls of Leave that wait for that leave
	// return ErrConflict. Replicas move back afterwards, in the background.
	//
	// Errors: ErrConflict if no leave is under way or it is too late, and partition's ErrUnavailable (nothing
	// changed) and ErrUnknown.
	CancelLeave(ctx context.Context) error
}

// members answers the requests about the cluster and its nodes.
type members struct {
	cluster Cluster
	room    *capacity
}

func (s *members) showRaft(w http.ResponseWriter, r *http.Request) error {
	return s.room.writeJSON(w, r, s.cluster.Raft())
}

// listPeers answers with the names of all peers, this node first. Each name has CR LF behind it. In JSON the
// answer is an array of strings.
func (s *members) listPeers(w http.ResponseWriter, r *http.Request) error {
	// Without a map the node would say that it is alone.
	if _, err := s.cluster.AwaitRing(r.Context()); err != nil {
		return err
	}
	peers := s.cluster.Peers()
	w.Header().Set("Vary", "Accept")
	if wantsJSON(r.Header) {
		return s.room.writeJSON(w, r, peers)
	}
	w.Header().Set("Content-Type", "text/plain; charset=utf-8")
	writeValue(w, r, []byte(strings.Join(peers, "\r\n")+"\r\n"))
	return nil
}

// join reads a join list, and the node joins that cluster. The headers of the answer say what happened to the
// keys that the node brought.
func (s *members) join(w http.ResponseWriter, r *http.Request) error {
	body, release, err := s.room.readBody(w, r, maxList, "join list")
	defer release()
	if err != nil {
		return err
	}
	contacts, err := ParseContacts(string(body))
	if err != nil {
		return err
	}
	waitWithoutEnd(w)
	report, err := s.cluster.Join(r.Context(), contacts)
	if err != nil {
		return err
	}
	if report.AlreadyMember {
		setHeader(w, "DHT-Already-Member", "true")
	}
	setHeader(w, "DHT-Imported", strconv.Itoa(report.Imported))
	setHeader(w, "DHT-Import-Replaced", strconv.Itoa(report.Replaced))
	setHeader(w, "DHT-Import-Lost", strconv.Itoa(report.Lost))
	setHeader(w, "DHT-Partitions-Waiting", strconv.Itoa(report.Waiting))
	return nil
}

// leave makes the node leave its cluster. With ?alone=true the node will be used alone, so it is ready then.
func (s *members) leave(w http.ResponseWriter, r *http.Request) error {
	if r.Method == http.MethodDelete {
		return withoutQuery(s.cancelLeave)(w, r)
	}
	if err := checkLeaveByGet(r); err != nil {
		return err
	}
	alone, err := switchIn(r, "alone")
	if err != nil {
		return err
	}
	waitWithoutEnd(w)
	return s.cluster.Leave(r.Context(), alone)
}

// cancelLeave takes back the leave that is under way. It has a method of its own, not a parameter, because a
// release that ignores the parameter would leave.
func (s *members) cancelLeave(_ http.ResponseWriter, r *http.Request) error {
	cluster, ok := s.cluster.(LeaveCanceler)
	if !ok {
		return faultf(http.StatusNotImplemented, "this server cannot cancel a leave")
	}
	return cluster.CancelLeave(r.Context())
}

// forget reads the name of a peer that is gone for good, and removes it from the cluster. With
// ?lose-data=true the data that only this peer has is given up.
func (s *members) forget(w http.ResponseWriter, r *http.Request) error {
	loseData, err := switchIn(r, "lose-data")
	if err != nil {
		return err
	}
	const maxBody = 4 * MaxName // a name or an id, with blanks around it
	body, release, err := s.room.readBody(w, r, maxBody, "name")
	defer release()
	if err != nil {
		return err
	}
	name := strings.TrimSpace(string(body))
	if err := CheckName(name); err != nil {
		return faultf(http.StatusBadRequest, "the body must be the name of a peer: %w", err)
	}
	report, err := s.cluster.Forget(r.Context(), name, loseData)
	if err != nil {
		return err
	}
	setHeader(w, "DHT-Partitions-Lost", strconv.Itoa(report.Lost))
	setHeader(w, "DHT-Partitions-Rolled-Back", strconv.Itoa(report.RolledBack))
	setHeader(w, "DHT-Shortfall", strconv.FormatInt(report.Shortfall, 10))
	setHeader(w, "DHT-Peer-Gone", strconv.FormatBool(report.Gone))
	return nil
}

// recover answers with the data that the node would keep of a cluster that has lost its majority. With POST,
// the node gives that cluster up.
func (s *members) recover(w http.ResponseWriter, r *http.Request) error {
	if r.Method != http.MethodPost {
		plan, err := s.cluster.Recovery()
		if err != nil {
			return err
		}
		return s.room.writeJSON(w, r, plan)
	}
	if _, err := parametersOf(r); err != nil {
		return err
	}
	waitWithoutEnd(w)
	return s.cluster.Recover(r.Context())
}

// waitWithoutEnd removes the time-outs of one request, because its duration depends on the size of the data.
// The context of the request still ends when its client hangs up.
func waitWithoutEnd(w http.ResponseWriter) {
	control := http.NewResponseController(w)
	_ = control.SetReadDeadline(time.Time{}) // fails only for the ResponseWriters of tests
	_ = control.SetWriteDeadline(time.Time{})
}

// showRing answers with the map. With ?key=K it answers where that key is stored. The ETag is the ring
// version.
func (s *members) showRing(w http.ResponseWriter, r *http.Request) error {
	query, err := parametersOf(r, "key")
	if err != nil {
		return err
	}
	_, noneMatch, err := conditions(r.Header)
	if err != nil {
		return err
	}
	key := query.Get("key")
	if query.Has("key") && (key == "" || len(key) > kv.MaxLegacyKey) {
		return faultf(http.StatusBadRequest, "the key in the query has %d bytes: give 1 to %d", len(key), kv.MaxLegacyKey)
	}
	m, err := s.cluster.AwaitRing(r.Context())
	if err != nil {
		return err
	}
	tellCluster(w, m)
	setHeader(w, "ETag", tagOf(uint64(m.Version)))
	switch {
	case noneMatch.given && noneMatch.matches(true, uint64(m.Version)):
		return errNotModified
	case key == "":
		return s.room.writeJSON(w, r, m)
	}
	return s.room.writeJSON(w, r, placeOf(m, []byte(key)))
}

// place says where one key is stored.
type place struct {
	Version   partition.Version `json:"version"`
	Partition partition.ID      `json:"partition"`
	Epoch     partition.Epoch   `json:"epoch"`
	Term      partition.Term    `json:"term"`
	Primary   partition.Peer    `json:"primary"`
	InSync    []partition.Peer  `json:"in_sync"`
	Target    []partition.Peer  `json:"target"` // preferred primary first
}

func placeOf(m *partition.Map, key []byte) place {
	id := partition.Of(key, m.Settings.Partitions)
	row := &m.Table[id]
	peers := func(ids ...partition.NodeID) []partition.Peer {
		all := make([]partition.Peer, len(ids))
		for i, id := range ids {
			all[i], _ = m.Peer(id)
			all[i].ID = id // m.Peer does not set it for a peer that was just removed
		}
		return all
	}
	return place{
		Version:   m.Version,
		Partition: id,
		Epoch:     row.Epoch,
		Term:      row.Term,
		Primary:   peers(row.Primary)[0],
		InSync:    peers(row.InSync...),
		Target:    peers(row.Target...),
	}
}

// ParseContacts reads a join list. Its entries are name:host:port, separated by CR LF, LF, commas or blanks.
// Errors are ErrJoin, and have the number of the entry, counted from 1.
func ParseContacts(list string) ([]Contact, error) {
	var contacts []Contact
	entries := strings.FieldsFunc(list, func(r rune) bool {
		return r == '\r' || r == '\n' || r == ',' || r == ' ' || r == '\t'
	})
	for i, entry := range entries {
		contact, err := parseContact(entry)
		if err != nil {
			return nil, fmt.Errorf("%w: entry %d: %w", ErrJoin, i+1, err)
		}
		contacts = append(contacts, contact)
	}
	if len(contacts) > maxContacts {
		return nil, fmt.Errorf("%w: the list has %d entries: name up to %d; one reachable node is enough", ErrJoin, len(contacts), maxContacts)
	}
	if len(contacts) == 0 {
		return nil, fmt.Errorf("%w: the list is empty: name peers of the cluster to join as name:host:port, one per line", ErrJoin)
	}
	return contacts, nil
}

func parseContact(entry string) (Contact, error) {
	name, address, _ := strings.Cut(entry, ":")
	if name == "" || !strings.Contains(address, ":") {
		return Contact{}, fmt.Errorf("%q is not name:host:port", shorten(entry))
	}
	if err := CheckName(name); err != nil {
		return Contact{}, err
	}
	if err := CheckAddress(address); err != nil {
		return Contact{}, err
	}
	return Contact{Name: name, Address: address}, nil
}
