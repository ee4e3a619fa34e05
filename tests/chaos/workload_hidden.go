package chaos

import (
	"context"
	"fmt"
	"strings"
	"sync"
	"time"

	"pipelinedht/partition/notify"
	"pipelinedht/tests/clients"
	"pipelinedht/tests/harness"
)

const (
	// hiddenPrefix is the first byte of the nodes' internal keys: intents (a transaction's pending writes) and receipts
	// (results saved for retries). No client writes such a key.
	hiddenPrefix = "\xff"
	// hiddenInterval is how often a client probes for hidden keys while transactions run.
	hiddenInterval = 3 * time.Second
)

// isHidden reports whether a key from a listing or backup is a transaction's internal record (an intent or receipt).
// Such keys are not valid UTF-8, so they appear as "" in a harness.Record.
func isHidden(key string) bool { return key == "" || strings.HasPrefix(key, hiddenPrefix) }

// hiddenKeys checks that no watch, listing or count exposes the internal keys that transactions store. It is safe for
// concurrent use.
type hiddenKeys struct {
	mirror *harness.Mirror // watches hiddenPrefix

	mu         sync.Mutex
	probes     int
	violations findings
}

// probe lists and counts the keys under hiddenPrefix, and records a violation if it finds any. Failed requests are
// ignored.
func (h *hiddenKeys) probe(through *harness.Client) {
	records, listErr := through.List(hiddenPrefix)
	count, countErr := through.Count(hiddenPrefix)
	h.mu.Lock()
	defer h.mu.Unlock()
	if len(records) > 0 || count > 0 {
		h.violations.addf("%s lists %d hidden keys, and counts %d", through.Address(), len(records), count)
	}
	if listErr == nil && countErr == nil {
		h.probes++
	}
}

func (h *hiddenKeys) check() (violations []string, summary string) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if changes := h.mirror.Changes(); changes > 0 {
		h.violations.addf("a watch has shown %d changes of hidden keys", changes)
	}
	return h.violations, fmt.Sprintf("%d listings and counts looked for hidden keys", h.probes)
}

// probeHiddenKeys probes random nodes for hidden keys until ctx is done.
func (w *workload) probeHiddenKeys(ctx context.Context, c *clients.Client) {
	for notify.Sleep(ctx, hiddenInterval) {
		w.withRandomMember(c.Rand, func(_ context.Context, m *member) { w.hidden.probe(m.sharedClient) })
	}
}

// checkHiddenKeys checks that internal keys do not leak into counts or backups: both must have exactly len(listed)
// keys. Other checks verify listed itself. The nodes still store the receipts of recent requests at this point, so a
// leak would show.
func (r *run) checkHiddenKeys(listed map[string]string) {
	m := r.cluster.members[0]
	r.workload.hidden.probe(m.Client)
	r.recordResult(r.workload.hidden.check())
	if count, err := m.Count(""); err != nil || count != len(listed) {
		r.violation("the nodes list %d keys, and count %d: %v", len(listed), count, err)
	}
	if r.workload.hasLargeDataSet {
		return
	}
	records, err := harness.Backup(context.Background(), m.Address(), r.dir, "--consistent=false") // the disks may be nearly full
	if err != nil || len(records) != len(listed) {
		r.violation("the nodes list %d keys, and a backup has %d: %v", len(listed), len(records), err)
	}
}
