package node

import (
	"cmp"
	"context"
	"net/url"

	"pipelinedht/partition"
	"pipelinedht/partition/txn"
)

// warnOfReservedKeys warns about user keys that start with txn.HiddenPrefix, which releases before 0.6.0
// accepted. The check costs one seek per replica, because real transaction records are stored apart from user keys.
func (n *Node) warnOfReservedKeys(ctx context.Context) {
	if n.store.InMemory() {
		return
	}

	reserved := partition.Listing{Prefix: []byte(txn.HiddenPrefix)}
	keys := 0
	count := func(_ []byte, rec partition.Record) bool {
		if !rec.Tombstone {
			keys++
		}
		return ctx.Err() == nil
	}

	replicas, err := n.store.Replicas(n.state.Get().Membership.Generation)
	for _, r := range replicas {
		if ctx.Err() != nil {
			return
		}
		err = cmp.Or(n.store.KeysBetween(r.Slot, reserved.Prefix, reserved.End(), count), err)
	}
	if err != nil { // the store reports corruption itself
		n.log.Debug("cannot check for keys with the reserved prefix", "error", err)
	}

	if keys > 0 {
		n.log.Warn("an older release has stored keys with a prefix that is now reserved. These keys cannot be read or written, "+
			`and are lost when their replica moves. Before any node joins or leaves, GET the path in "listing", `+
			"and store the values under other keys. The listing omits values above 4 KiB, so get those from a node or a backup of the older release",
			"keys", keys, "listing", "/db?values&prefix="+url.QueryEscape(txn.HiddenPrefix))
	}
}
