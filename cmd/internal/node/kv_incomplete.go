package node

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"pipelinedht/cmd/internal/member"
	"pipelinedht/cmd/internal/node/diagnosis"
	"pipelinedht/partition"
	"pipelinedht/partition/admission"
	"pipelinedht/partition/latency"
)

// A cluster is incomplete while keys that belong to it are still on another node. It must not call such a key missing:
// an increment would restart the counter, and a held lock would be granted again. There are two cases:
//
//   - Another node has joined, and is importing its keys. Only that node knows which keys they are, so a request that
//     depends on any missing key waits for the import. The joiner's own requests import their keys first (see table).
//     The primary checks each write and transaction again (checkMissing in package replica), since this node's map may be old.
//   - The cluster was recovered, and no survivor has brought some partitions yet. Their keys are refused at once,
//     because only an operator can end that state.

// importWaitTimeout is how long a request waits for another node's import. A small import ends within that time, and a
// large one would outlast any request.
const importWaitTimeout = 5 * time.Second

// isIncomplete reports whether requests need the checks in this file.
func isIncomplete(mbr *member.Member) bool {
	m := mbr.Raft.Map()
	_, isImporting := m.AwaitedImporter(mbr.Record.Node)
	return isImporting || m.Recovery.IsWaiting()
}

// awaitKey returns nil once the cluster can answer for key. needsRecord says whether the result of the request depends
// on the key's record. The error wraps partition.ErrUnavailable.
func awaitKey(ctx context.Context, mbr *member.Member, key []byte, needsRecord bool) error {
	m := mbr.Raft.Map()
	if m.Recovery.IsWaiting() && m.Recovery.Lacks(key) {
		return lackingErr(m.Recovery)
	}
	if _, isImporting := m.AwaitedImporter(mbr.Record.Node); !isImporting || !needsRecord {
		return nil
	}

	res, err := mbr.Host().Get(ctx, key, 0)
	if errors.Join(err, res.Close()) == nil && res.Found {
		return nil
	}
	return awaitImports(ctx, mbr, mbr.Record.Node)
}

// awaitKeys calls awaitKey concurrently for key(0) to key(n-1), and returns the results in that order.
func awaitKeys(ctx context.Context, mbr *member.Member, n int, key func(i int) (_ []byte, needsRecord bool)) []error {
	errs := make([]error, n)
	var checks sync.WaitGroup
	for i := range n {
		k, needsRecord := key(i)
		checks.Go(func() { errs[i] = awaitKey(ctx, mbr, k, needsRecord) })
	}
	checks.Wait()
	return errs
}

// awaitAllKeys is like awaitKey, for a request that depends on all keys, such as a listing.
func awaitAllKeys(ctx context.Context, mbr *member.Member) error {
	if !isIncomplete(mbr) {
		return nil
	}
	if err := recoveryOf(mbr.Raft.Map()).reason; err != nil {
		return err
	}
	return awaitImports(ctx, mbr, mbr.Record.Node)
}

// awaitImports waits until no peer but except is importing keys. It fails at once if such a peer is down.
func awaitImports(ctx context.Context, mbr *member.Member, except partition.NodeID) error {
	defer latency.Record(ctx, latency.Cause{What: "a joining node to import its keys"}, time.Now())
	ctx, endWait := admission.Waiting(ctx)
	defer endWait()
	ctx, cancel := context.WithTimeout(ctx, importWaitTimeout)
	defer cancel()

	_, _ = mbr.Raft.WaitFor(ctx, func(m *partition.Map) bool { // the check below covers every reason to stop waiting
		importer, isImporting := m.AwaitedImporter(except)
		return !isImporting || m.IsDown(importer.ID)
	})

	m := mbr.Raft.Map()
	if err := m.CheckImported(except); err != nil {
		return err
	}
	return recoveryOf(m).reason // the importer may have been a survivor, which has passed its recovery on to this cluster
}

func lackingErr(r *partition.Recovery) error {
	return fmt.Errorf("%w: %w: %s", partition.ErrUnavailable, partition.ErrNodesMissing, diagnosis.DescribeLacking(r))
}
