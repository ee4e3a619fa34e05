package host

import (
	"bytes"
	"encoding/hex"
	"fmt"
	"log/slog"
	"maps"
	"net/url"
	"slices"
	"strings"
	"sync"
	"time"

	"pipelinedht/partition"
	"pipelinedht/partition/txn"
)

// maxFindings limits the memory, the log lines and the rechecks of a node. Its comparison pauses while it has that many.
const maxFindings = 100

// findings are the keys in which the replicas of this node's partitions are known to differ.
type findings struct {
	logger *slog.Logger

	mu    sync.Mutex
	queue []finding // by checkedAt
}

type finding struct {
	disputedKey
	partition partition.ID
	term      partition.Term
	checkedAt time.Time // when it was found, or last had its turn for a recheck
}

// Difference says that a node's replicas have no majority for some keys.
type Difference struct {
	Node string
	From []string // the nodes that have other records
	Keys int
}

// add records disputed keys, and logs each new vote. It reports whether it had room for all.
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

// put appends a new finding to the queue, or updates the vote of a known one. It keeps a vote of more replicas, which has
// a majority where the remaining two may have none.
//
// A vote is also new if it goes against other nodes, as after a rebuild from a spoiled primary.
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

// next returns the finding whose turn it is, and moves it to the end. It returns none that was checked within minAge.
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

// summary adds up the findings of the current terms.
func (fs *findings) summary(m *partition.Map) (differences []Difference, keys int) {
	fs.mu.Lock()
	defer fs.mu.Unlock()

	counts := make(map[partition.NodeID]int)
	opponents := make(map[partition.NodeID][]partition.NodeID)
	for _, f := range fs.queue {
		if m.Table[f.partition].Term != f.term {
			continue
		}
		keys++
		for _, node := range f.outvoted() {
			counts[node]++
			opponents[node] = append(opponents[node], f.opponents(node)...)
		}
	}

	for _, node := range slices.Sorted(maps.Keys(counts)) {
		differences = append(differences, Difference{Node: nameOf(m, node), From: namesOf(m, opponents[node]), Keys: counts[node]})
	}
	return differences, keys
}

func (f *finding) isSame(other finding) bool {
	return f.partition == other.partition && f.term == other.term && f.key == other.key
}

// logAttrs names the key. It is whole, and escaped as in a URL, so that an operator can write any key again.
func (f *finding) logAttrs() []any {
	kind, key := "key", []byte(f.key)
	if locked, isIntent := txn.LockedKey(key); isIntent {
		kind, key = "intent_on", locked
	} else if name, isReceipt := bytes.CutPrefix(key, []byte(txn.ReceiptPrefix)); isReceipt {
		kind, key = "receipt", hex.AppendEncode(nil, name)
	}
	return []any{"partition", f.partition, kind, strings.ReplaceAll(url.PathEscape(string(key)), "%2F", "/")}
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
