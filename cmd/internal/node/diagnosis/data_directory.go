package diagnosis

import (
	"errors"
	"fmt"

	"pipelinedht/cmd/internal/node/datadir"
	"pipelinedht/fsm"
	"pipelinedht/partition/storage"
)

// WithDataRemedy adds advice to an error which says that a part of the data directory is corrupt or missing. It returns any
// other error unchanged.
func WithDataRemedy(err error) error {
	const (
		retry   = "restart the node, because a read error may be temporary; if the error persists,"
		putBack = "put it back if it was moved or is not mounted; otherwise"

		recoverRaft = "see dht raft recover --help"
		restore     = "restore a backup (dht restore)"
	)

	for _, c := range []struct {
		cause          error
		first, ifAlone string
	}{
		{fsm.ErrCorrupt, retry, recoverRaft},
		{datadir.ErrNoRaft, putBack, recoverRaft},
		{storage.ErrStoreCorrupt, retry, restore},
		{datadir.ErrNoStore, putBack, restore},
	} {
		if errors.Is(err, c.cause) {
			return fmt.Errorf("%w; %s check with dht status that the other nodes can read all keys, move the data directory aside and keep it, "+
				"then start the node with the same --name and an empty directory, and let it rejoin the cluster; "+
				"if only this node has the data, %s", err, c.first, c.ifAlone)
		}
	}
	return err
}
