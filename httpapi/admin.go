package httpapi

import (
	"context"
	"net/http"
	"strconv"
	"strings"

	"pipelinedht/partition"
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

// adminHandler answers the requests about the cluster and its nodes.
type adminHandler struct {
	cluster Cluster
	limiter *limiter
}

func (s *adminHandler) showRaft(w http.ResponseWriter, r *http.Request) error {
	return s.limiter.writeJSON(w, r, s.cluster.Raft())
}

// listPeers answers with the names of all peers, this node first. Each name has CR LF behind it. In JSON the
// answer is an array of strings.
func (s *adminHandler) listPeers(w http.ResponseWriter, r *http.Request) error {
	// Without a map the node would say that it is alone.
	if _, err := s.cluster.AwaitRing(r.Context()); err != nil {
		return err
	}
	peers := s.cluster.Peers()
	w.Header().Set("Vary", "Accept")
	if wantsJSON(r.Header) {
		return s.limiter.writeJSON(w, r, peers)
	}
	w.Header().Set("Content-Type", "text/plain; charset=utf-8")
	writeValue(w, r, []byte(strings.Join(peers, "\r\n")+"\r\n"))
	return nil
}

// join reads a join list, and the node joins that cluster. The headers of the answer say what happened to the
// keys that the node brought.
func (s *adminHandler) join(w http.ResponseWriter, r *http.Request) error {
	body, release, err := s.limiter.readBody(w, r, maxJoinListBytes, "join list")
	defer release()
	if err != nil {
		return err
	}
	contacts, err := ParseContacts(string(body))
	if err != nil {
		return err
	}
	clearDeadlines(w)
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
func (s *adminHandler) leave(w http.ResponseWriter, r *http.Request) error {
	if r.Method == http.MethodDelete {
		return withoutQuery(s.cancelLeave)(w, r)
	}
	if err := checkLeaveByGet(r); err != nil {
		return err
	}
	alone, err := boolParam(r, "alone")
	if err != nil {
		return err
	}
	clearDeadlines(w)
	return s.cluster.Leave(r.Context(), alone)
}

// cancelLeave takes back the leave that is under way. It has a method of its own, not a parameter, because a
// release that ignores the parameter would leave.
func (s *adminHandler) cancelLeave(_ http.ResponseWriter, r *http.Request) error {
	cluster, ok := s.cluster.(LeaveCanceler)
	if !ok {
		return httpErrorf(http.StatusNotImplemented, "this server cannot cancel a leave")
	}
	return cluster.CancelLeave(r.Context())
}

// forget reads the name of a peer that is gone for good, and removes it from the cluster. With
// ?lose-data=true the data that only this peer has is given up.
func (s *adminHandler) forget(w http.ResponseWriter, r *http.Request) error {
	loseData, err := boolParam(r, "lose-data")
	if err != nil {
		return err
	}
	const maxBody = 4 * MaxName // a name or an id, with blanks around it
	body, release, err := s.limiter.readBody(w, r, maxBody, "name")
	defer release()
	if err != nil {
		return err
	}
	name := strings.TrimSpace(string(body))
	if err := CheckName(name); err != nil {
		return httpErrorf(http.StatusBadRequest, "the body must be the name of a peer: %w", err)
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
func (s *adminHandler) recover(w http.ResponseWriter, r *http.Request) error {
	if r.Method != http.MethodPost {
		plan, err := s.cluster.Recovery()
		if err != nil {
			return err
		}
		return s.limiter.writeJSON(w, r, plan)
	}
	if _, err := parseQuery(r); err != nil {
		return err
	}
	clearDeadlines(w)
	return s.cluster.Recover(r.Context())
}
