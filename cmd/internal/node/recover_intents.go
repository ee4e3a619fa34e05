package node

import (
	"bytes"
	"errors"
	"log/slog"
	"math"
	"slices"

	"pipelinedht/partition"
	"pipelinedht/partition/excerpt"
	"pipelinedht/partition/storage"
	"pipelinedht/partition/txn"
)

// inDoubt lists the transactional writes whose outcome a recovered node cannot determine.
//
// The node aborts each intent (pending write) for which it has no receipt (stored decision). But another survivor may
// have the receipt, and commit its own part of the transaction. That can happen even if this node has an in-sync
// replica of the deciding partition, because the receipt may not have reached all replicas.
type inDoubt struct {
	keys []string // ascending
	// err holds any read errors, which may have left the list incomplete. A corrupt replica must not prevent the
	// recovery.
	err error
}

// findInDoubt finds the pending transactional writes whose outcome this node cannot determine. It reads only the
// complete replicas, because a recovery keeps no others.
func findInDoubt(store *storage.Store, replicas []storage.Replica) (d inDoubt) {
	slots := make(map[partition.ID]storage.Slot)
	for _, r := range replicas {
		if r.Position.Missing == nil {
			slots[r.Partition] = r.Slot
		}
	}

	for _, slot := range slots {
		var locked [][]byte
		err := store.Hidden(slot, []byte(txn.IntentPrefix), []byte(txn.ReceiptPrefix), func(intentKey []byte, _ partition.Record) bool {
			key, _ := txn.LockedKey(intentKey)
			locked = append(locked, bytes.Clone(key))
			return true
		})
		d.err = errors.Join(d.err, err)

		for _, key := range locked {
			isKnown, err := isOutcomeKnown(store, slots, slot, key)
			if !isKnown {
				d.keys = append(d.keys, string(key))
			}
			d.err = errors.Join(d.err, err)
		}
	}

	slices.Sort(d.keys)
	return d
}

// isOutcomeKnown reports whether the replicas in slots determine the final value of a key that a transaction has
// locked. They do if the transaction does not write the key, or if they contain its stored decision (receipt).
func isOutcomeKnown(store *storage.Store, slots map[partition.ID]storage.Slot, slot storage.Slot, key []byte) (bool, error) {
	rec, found, closer, err := store.Get(slot, txn.IntentKey(key), math.MaxInt)
	defer closer.Close()
	if err != nil {
		return false, err
	}
	if !found { // the node is still running, and has resolved the intent in the meantime
		return true, nil
	}

	intent, err := txn.IntentOf(rec.Value)
	if err != nil {
		return false, err
	}
	if intent.Write.Kind == 0 {
		return true, nil
	}

	home, hasHome := slots[intent.Attempt.Home]
	if !hasHome {
		return false, nil
	}
	_, found, closer, err = store.Get(home, intent.Attempt.Receipt.ReceiptKey(), 0)
	return found, errors.Join(err, closer.Close())
}

// log names each key in a line of its own, so that the operator can repair them all.
func (d inDoubt) log(log *slog.Logger) {
	for _, key := range d.keys {
		log.Warn("the recovery gives up a transaction's write to this key: the transaction may be half applied, "+
			"so compare the key with the transaction's other keys",
			"key", excerpt.ForShell([]byte(key)))
	}
	if d.err != nil {
		log.Warn("the recovery cannot read all transaction records, so transactions may also be half applied on keys that are not logged",
			"error", d.err)
	}
}
