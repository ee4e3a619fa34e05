package httpapi

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"net/http"

	"pipelinedht/partition"
)

// LOCK and UNLOCK are for clients that can be given one address only, such as Terraform and OpenTofu with the
// address of their state. It is the address of a key K. The lock is another key, K.lock, and its value says
// who has it.
//
//	LOCK /db/K                   writes K.lock if it has no value, and otherwise answers 423 with its value
//	                             (with Prefer: wait=60 it waits first: see waiting.go)
//	UNLOCK /db/K                 deletes K.lock if it is from the client that the body names
//	UNLOCK /db/K without a body  deletes K.lock, whatever its value is
//
// The body names the client that has the lock if both are equal, or have the same "ID" in JSON. Terraform and
// OpenTofu make a new ID for each lock. To remove a lock by force, OpenTofu sends the ID alone, and Terraform
// sends no body.
//
// The lock is advisory: it stops only writes of K that name a lock with ?ID=, as those of Terraform and
// OpenTofu do. See writeAsHolder.
//
// Both methods need the right to write K. This right always includes K.lock, because rights are for prefixes,
// and every prefix of K is also a prefix of K.lock.

const (
	methodLock   = "LOCK"
	methodUnlock = "UNLOCK"
	lockSuffix   = ".lock"
	lockIDQuery  = "ID"
)

var (
	errLocked = errors.New("another client holds the lock: nothing was changed")
	errOwner  = faultf(http.StatusConflict, "the body does not name the lock's holder: nothing was changed; UNLOCK without a body removes any lock")
	// errLockLost does not name the holder, because the client may lack the permission to read the lock.
	errLockLost = faultf(http.StatusConflict, "another client holds the lock of this key now: nothing was changed; "+
		"acquire the lock again, and read the key before you write")
)

// heldLock is a lock as it was read.
type heldLock struct {
	partition.Result // without the value
	owner            partition.Content
}

// lockIDIn returns the "ID" in the body of a LOCK or UNLOCK, or "" if it has none.
func lockIDIn(body []byte) string {
	var info struct {
		ID string `json:"ID"`
	}
	if json.Unmarshal(body, &info) != nil {
		return ""
	}
	return info.ID
}

// hasID reports whether the lock and the body of a request have the same ID.
func (l *heldLock) hasID(body []byte) bool {
	id := lockIDIn(body)
	return id != "" && id == lockIDIn(l.owner.Bytes)
}

// isHeldBy reports whether id is the ID of the lock, or its whole value.
func (l *heldLock) isHeldBy(id string) bool {
	return id == lockIDIn(l.owner.Bytes) || id == string(l.owner.Bytes)
}

// unchanged is the condition that the lock is still the one that was read.
func (l *heldLock) unchanged() partition.Condition {
	return partition.Condition{IfStamp: []partition.Stamp{l.Record.Stamp}}
}

// readLock reads a lock. If the key has a larger value than a LOCK can write, the owner is empty.
func (k *keys) readLock(ctx context.Context, key []byte) (l heldLock, err error) {
	l.Result, err = k.readOnce(ctx, string(key), smallValue+partition.MaxFields)
	defer l.Close()
	if err == nil && l.Found && l.Record.LeftOut == 0 {
		l.owner, err = partition.ContentOf(bytes.Clone(l.Record.Value))
	}
	l.Record.Value = nil // it may belong to the store
	return l, err
}

// lock takes the lock of a key.
//
// A client that got no answer sends its LOCK again. So a LOCK from the client that has the lock succeeds, and
// gives the lock the time to live that it asks for.
func (k *keys) lock(w http.ResponseWriter, r *http.Request, key string) error {
	if err := checkLength(key+lockSuffix, true); err != nil {
		return err
	}
	ttl, _, err := ttlOf(r, "")
	if err != nil {
		return err
	}
	mediaType, err := mediaTypeOf(r.Header)
	if err != nil {
		return err
	}
	owner, err := k.ownerIn(w, r)
	if err != nil {
		return err
	}
	take := partition.Op{
		Kind: partition.OpPut, Key: []byte(key + lockSuffix), Value: partition.Content{Bytes: owner, MediaType: mediaType}.Value(),
		Condition: partition.Condition{IfAbsent: true}, TTL: ttl,
	}
	op, until := take, waitEnd(r)
	// Before a LOCK waits, it looks whether its client has the lock already. It does not try to take the lock,
	// because others may have waited for longer.
	for tries := until.IsZero(); ; tries = true {
		if tries {
			outcome, info, err := k.carryOut(w, r, op, until)
			if err != nil || !outcome.Failed {
				return k.answerWrite(w, r, &op, outcome, info, err)
			}
		}
		held, err := k.readLock(r.Context(), op.Key)
		switch {
		case err != nil:
			return err
		case held.Found && held.hasID(owner):
			op = partition.Op{Kind: partition.OpRenew, Key: take.Key, Condition: held.unchanged(), TTL: ttl}
		case held.Found && tries:
			return k.refuseLock(w, r, string(op.Key), &held)
		default: // there is no lock, or it is worth to wait for it
			op = take
		}
	}
}

// refuseLock answers a LOCK if another client has the lock. Clients that may read the lock get its value.
func (k *keys) refuseLock(w http.ResponseWriter, r *http.Request, key string, held *heldLock) error {
	k.describe(w, key, held.Info)
	refusal := &fault{status: http.StatusLocked, err: errLocked}
	if k.waits.access.allow(r, readKeys, key) == nil && len(held.owner.Bytes) > 0 {
		setHeader(w, "ETag", tagOf(uint64(held.Record.Stamp)))
		setTTL(w, held.TTL)
		describeContent(w.Header(), held.owner, held.Record.Stamp)
		refusal.value = held.owner.Bytes
	}
	return refusal
}

// unlock releases the lock of a key. If there is no lock, that is no error, because an earlier attempt may
// have released it, whose answer was lost.
func (k *keys) unlock(w http.ResponseWriter, r *http.Request, key string) error {
	owner, err := k.ownerIn(w, r)
	if err != nil {
		return err
	}
	existed, info, err := k.removeLock(r.Context(), []byte(key+lockSuffix), owner)
	k.describe(w, key+lockSuffix, info)
	if err == nil && !existed {
		setHeader(w, "DHT-Found", "false")
	}
	return err
}

// removeLock deletes a lock if it is from owner, or if owner is empty.
func (k *keys) removeLock(ctx context.Context, key, owner []byte) (existed bool, info partition.Info, err error) {
	op := partition.Op{Kind: partition.OpDelete, Key: key}
	for {
		if len(owner) > 0 {
			held, err := k.readLock(ctx, key)
			if err == nil && held.Found && !bytes.Equal(held.owner.Bytes, owner) && !held.hasID(owner) {
				err = errOwner
			}
			if err != nil || !held.Found {
				return false, held.Info, err
			}
			op.Condition = held.unchanged()
		}
		outcome, info, err := k.writeOnce(ctx, op)
		if err != nil || !outcome.Failed { // otherwise the lock was written since it was read
			return outcome.Existed, info, err
		}
	}
}

// lockIDOf returns the ID of the lock that a write names, or "" if it names none.
func lockIDOf(r *http.Request) string {
	if r.URL.RawQuery == "" {
		return ""
	}
	return r.URL.Query().Get(lockIDQuery)
}

// writeAsHolder executes a write unless the key's lock is held under another ID.
//
// The key and its lock may be in different partitions, so no single operation can check one and write the
// other. Instead the write is a compare-and-swap on the version that the key had before the lock was checked.
// So however late it arrives, it never replaces what a later holder has written. It can still arrive after
// the next holder has taken the lock, and before that holder's first write.
func (k *keys) writeAsHolder(ctx context.Context, op partition.Op, id string) (partition.Outcome, partition.Info, error) {
	asked := op.Condition
	for {
		before, err := k.readOnce(ctx, string(op.Key), 0)
		found, stamp := before.Found, before.Record.Stamp
		before.Close()
		if err != nil {
			return partition.Outcome{}, before.Info, err
		}
		held, err := k.readLock(ctx, []byte(string(op.Key)+lockSuffix))
		if err == nil && held.Found && !held.isHeldBy(id) {
			err = errLockLost
		}
		if err != nil {
			return partition.Outcome{}, before.Info, err
		}
		switch {
		case !asked.Holds(found, stamp):
			// This matches nothing. The primary is still asked, because a refused add returns the number.
			op.Condition = partition.Condition{IfStamp: []partition.Stamp{}}
		case found:
			op.Condition = partition.Condition{IfStamp: []partition.Stamp{stamp}}
		default:
			op.Condition = partition.Condition{IfAbsent: true}
		}
		outcome, info, err := k.writeOnce(ctx, op)
		if err != nil || !outcome.Failed || outcome.Stamp == stamp { // otherwise the key was written since it was read
			return outcome, info, err
		}
	}
}

// ownerIn reads the body of a LOCK or UNLOCK, which says who the client is.
func (k *keys) ownerIn(w http.ResponseWriter, r *http.Request) ([]byte, error) {
	if r.Header["If-Match"] != nil || r.Header["If-None-Match"] != nil {
		return nil, faultf(http.StatusBadRequest, "%s has its own precondition: leave out If-Match and If-None-Match", r.Method)
	}
	owner, release, err := k.room.readBody(w, r, smallValue, "lock")
	release()
	return owner, err
}
