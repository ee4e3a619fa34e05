package host

import (
	"bytes"
	"encoding/hex"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"pipelinedht/partition"
	"pipelinedht/partition/excerpt"
	"pipelinedht/partition/txn"
)

// maxFindings limits the differing keys that a node tracks, which bounds its memory, log lines and rechecks. The
// comparison pauses while the limit is reached.
const maxFindings = 100

// findings are the keys in which the replicas of this node's partitions are known to differ.
type findings struct {
	logger *slog.Logger

	mu    sync.Mutex
	queue []finding // ordered by checkedAt
}

type finding struct {
	disputedKey
	partition partition.ID
	term      partition.Term
	checkedAt time.Time // when the difference was found, or last selected for a recheck
}

// Difference describes a node whose records for some keys are not shared by a majority of the replicas.
type Difference struct {
	Node string
	From []string // the nodes that disagree with Node
	Keys int
}

// add records keys on which the replicas disagree. It logs a key if the key is new, or if the set of nodes outside the
// majority has changed. It returns false if the keys did not all fit within maxFindings.
func (fs *findings) add(m *partition.Map, p partition.ID, term partition.Term, disputed []disputedKey) bool {
	for _, d := range disputed {
		f := finding{disputedKey: d, partition: p, term: term, checkedAt: time.Now()}
		isNewVote, fits := fs.put(f)
		if !fits {
			return false
		}
		if isNewVote {
			outvoted := strings.Join(namesOf(m, f.outvoted()), ",")
			fs.logger.Error("replicas differ", append(f.logAttrs(), "outvoted", outvoted, "versions", f.versions(m))...)
		}
	}
	return true
}

// put adds a finding, or updates the existing finding for its key. A result from fewer replicas does not replace the
// existing one, because three replicas can have a majority where two cannot.
//
// isNewVote is true for a new finding, and when the outvoted nodes change, for example after a replica was rebuilt from
// a corrupt primary.
func (fs *findings) put(f finding) (isNewVote, fits bool) {
	fs.mu.Lock()
	defer fs.mu.Unlock()

	if i := slices.IndexFunc(fs.queue, f.isSame); i >= 0 {
		if known := &fs.queue[i]; len(f.nodes) >= len(known.nodes) {
			isNewVote = !slices.Equal(known.outvoted(), f.outvoted())
			known.disputedKey = f.disputedKey
		}
		return isNewVote, true
	}

	if len(fs.queue) >= maxFindings {
		return false, false
	}
	fs.queue = append(fs.queue, f)
	return true, true
}

func (fs *findings) remove(f finding) {
	fs.mu.Lock()
	defer fs.mu.Unlock()
	fs.queue = slices.DeleteFunc(fs.queue, f.isSame)
}

// next returns the least recently checked finding, and moves it to the end of the queue. ok is false if all findings
// were checked within minAge.
func (fs *findings) next(minAge time.Duration) (f finding, ok bool) {
	fs.mu.Lock()
	defer fs.mu.Unlock()
	if len(fs.queue) == 0 || time.Since(fs.queue[0].checkedAt) < minAge {
		return f, false
	}

	f = fs.queue[0]
	f.checkedAt = time.Now()
	fs.queue = append(fs.queue[1:], f)
	return f, true
}

func (fs *findings) len() int {
	fs.mu.Lock()
	defer fs.mu.Unlock()
	return len(fs.queue)
}

// summary returns a Difference for each node that has a record not shared by a majority, and the total number of
// differing keys. It ignores findings from earlier terms.
func (fs *findings) summary(m *partition.Map) (differences []Difference, keys int) {
	fs.mu.Lock()
	defer fs.mu.Unlock()

	counts := make(map[partition.NodeID]int)
	disagreeingNodes := make(map[partition.NodeID][]partition.NodeID)
	for _, f := range fs.queue {
		if m.Rows[f.partition].Term != f.term {
			continue
		}
		keys++
		for _, node := range f.outvoted() {
			counts[node]++
			disagreeingNodes[node] = append(disagreeingNodes[node], f.disagreeingNodes(node)...)
		}
	}

	for _, node := range slices.Sorted(maps.Keys(counts)) {
		differences = append(differences, Difference{Node: nameOf(m, node), From: namesOf(m, disagreeingNodes[node]), Keys: counts[node]})
	}
	return differences, keys
}

func (f *finding) isSame(other finding) bool {
	return f.partition == other.partition && f.term == other.term && f.key == other.key
}

// logAttrs returns the log attributes that identify the key. The key is never truncated, because operators need it for
// the repair.
func (f *finding) logAttrs() []any {
	kind, key := "key", []byte(f.key)
	if locked, isIntent := txn.LockedKey(key); isIntent {
		kind, key = "intent_on", locked
	} else if name, isReceipt := bytes.CutPrefix(key, []byte(txn.ReceiptPrefix)); isReceipt {
		kind, key = "receipt", hex.AppendEncode(nil, name)
	}
	return []any{"partition", f.partition, kind, excerpt.ForShell(key)}
}

// versions lists the version of the key at each node.
func (f *finding) versions(m *partition.Map) string {
	var versions []string
	for _, node := range f.nodes {
		version := "none"
		if rec, found := f.records[node]; found {
			version = fmt.Sprint(uint64(rec.stamp))
		}
		versions = append(versions, nameOf(m, node)+":"+version)
	}
	return strings.Join(versions, ",")
}

// namesOf returns the names of nodes, sorted and without duplicates.
func namesOf(m *partition.Map, nodes []partition.NodeID) []string {
	var names []string
	for _, node := range nodes {
		names = append(names, nameOf(m, node))
	}
	slices.Sort(names)
	return slices.Compact(names)
}

// nameOf returns a node's name, or its ID if it has just been removed.
func nameOf(m *partition.Map, node partition.NodeID) string {
	if peer, ok := m.Peer(node); ok {
		return peer.Name
	}
	return fmt.Sprint(node)
}
