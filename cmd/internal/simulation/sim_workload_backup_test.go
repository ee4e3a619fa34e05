package simulation

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"strconv"
	"strings"
	"time"

	"pipelinedht/httpapi/errcode"
	"pipelinedht/httpapi/record"
	"pipelinedht/httpapi/record/backupfile"
	"pipelinedht/partition"
	"pipelinedht/partition/txn"
)

// backupChain verifies a series of incremental backups. It applies each increment to its own copy of the data, which must
// then equal a full snapshot of the same cut (a consistent, cluster-wide point in time).
type backupChain struct {
	c        *cluster
	prefix   string
	position string
	saved    []savedKeys // by partition
}

type savedKeys map[string]savedRecord

type savedRecord struct {
	record.Record
	expires time.Time // zero if the key has no TTL
	// transit is the duration of the request that fetched the record. TTLs do not count down in transit, so expires may
	// be late by this much.
	transit time.Duration
}

// restorePointStats describes how much data a restore point needed.
type restorePointStats struct {
	whyFull        string
	rolledBack     bool
	whole, changed int // counts of partitions saved in full, and of partitions with changes
	lines          int // records read from the changed partitions

	// hasGivenUp and isBehind report data loss since the previous restore point: an operator gave up data, or a
	// partition lost log entries, respectively.
	hasGivenUp, isBehind bool
}

var errWrongPoint = errors.New("the restore point is wrong")

func (c *cluster) newBackupChain(prefix string) *backupChain {
	return &backupChain{c: c, prefix: prefix, saved: make([]savedKeys, c.partitions)}
}

// add takes a restore point through the named node. On error, the chain is unchanged.
func (ch *backupChain) add(name string, headers ...string) (cost restorePointStats, err error) {
	client := ch.c.client(name)
	resp, err := client.Do("POST", "/dht/backup?incremental=true", []byte(ch.position), headers...)
	if err != nil {
		return cost, err
	}

	var cut struct {
		ID, Position   string
		Views, Changes []string
		WhyFull        string `json:"why_full"`
		RolledBack     bool   `json:"rolled_back"`
	}
	if err := json.Unmarshal([]byte(resp.Body), &cut); err != nil {
		return cost, errors.Join(errWrongPoint, err)
	}
	defer client.Do("DELETE", "/dht/backup?id="+cut.ID, nil)

	cost.whyFull = cut.WhyFull
	cost.rolledBack = cut.RolledBack
	next := make([]savedKeys, len(cut.Views))
	for p, view := range cut.Views {
		whole := make(savedKeys)
		if _, err := ch.apply(name, p, view, whole); err != nil {
			return cost, err
		}

		next[p] = maps.Clone(ch.saved[p])
		isWhole := cut.Changes == nil
		if !isWhole && cut.Changes[p] != "" {
			lines, err := ch.apply(name, p, cut.Changes[p], next[p])
			isWhole = err == errChangesLost
			if err != nil && !isWhole {
				return cost, err
			}
			cost.changed++
			cost.lines += lines
		}
		if isWhole {
			next[p] = whole
			cost.whole++
		}

		if err := ch.compare(next[p], whole); err != nil {
			return cost, err
		}
	}

	if earlier, ok := txn.ParseCutPosition(ch.position); ok {
		later, _ := txn.ParseCutPosition(cut.Position)
		cost.hasGivenUp = later.HasGivenUpSince(earlier)
		cost.isBehind = later.IsBehind(earlier)
	}

	ch.position = cut.Position
	ch.saved = next
	return cost, nil
}

var errChangesLost = errors.New(errcode.ChangesLost)

// apply downloads a snapshot or the changes of partition p, and applies the records to keys. It returns the number of
// records.
func (ch *backupChain) apply(name string, p int, view string, keys savedKeys) (lines int, err error) {
	path := fmt.Sprintf("/db?snapshot&partition=%d&view=%s&prefix=%s", p, view, ch.prefix)
	sent := time.Now()
	resp, err := ch.c.client(name).Do("GET", path, nil)
	if resp.Header.Get(errcode.Header) == errcode.ChangesLost {
		return 0, errChangesLost
	}
	if err != nil {
		return 0, err
	}

	head, records, _ := strings.Cut(resp.Body, "\n")
	var marker backupfile.Marker
	if err := json.Unmarshal([]byte(head), &marker); err != nil {
		return 0, errors.Join(errWrongPoint, err)
	}
	if !marker.IsChanges() {
		clear(keys)
	}

	previous := ""
	for line := range strings.Lines(records) {
		o, err := record.ParseOperation([]byte(line))
		if err != nil || o.Key <= previous || !strings.HasPrefix(o.Key, ch.prefix) {
			return 0, fmt.Errorf("%w: %.200q after the key %q: %v", errWrongPoint, line, previous, err)
		}
		previous = o.Key
		lines++

		switch {
		case backupfile.IsDelete([]byte(line)):
			delete(keys, o.Key)
		case o.TTL != 0:
			keys[o.Key] = savedRecord{o.Record, marker.Time.Add(o.TTL), time.Since(sent)}
		default:
			keys[o.Key] = savedRecord{Record: o.Record}
		}
	}
	return lines, nil
}

// compare checks that got equals want, except for timing differences: TTLs are rounded to seconds, and a snapshot omits
// keys that expire before it is read.
func (ch *backupChain) compare(got, want savedKeys) error {
	c := ch.c
	slack := 3*time.Second + 2*c.maxClockOffset + time.Duration(2*c.drift*float64(time.Since(c.startedAt)))
	mayBeGone := func(r savedRecord) bool { return r.TTL != 0 && time.Until(r.expires) < slack+r.transit }
	for _, keys := range []savedKeys{got, want} {
		for key, r := range keys {
			g, inGot := got[key]
			w, inWant := want[key]
			expireTogether := g.expires.Sub(w.expires) < slack+g.transit && w.expires.Sub(g.expires) < slack+w.transit
			isSame := g.Version == w.Version && bytes.Equal(g.Value, w.Value) && g.Type == w.Type && expireTogether
			if inGot != inWant {
				isSame = mayBeGone(r)
			}
			if !isSame {
				return fmt.Errorf("%w: key %q is %.40q, version %d, until %v; the snapshot has %.40q, version %d, until %v",
					errWrongPoint, key, g.Value, g.Version, g.expires, w.Value, w.Version, w.expires)
			}
		}
	}
	return nil
}

// numbers returns the saved values of some keys. A missing one is 0.
func (ch *backupChain) numbers(keys []string) (all []int) {
	for _, key := range keys {
		n, _ := strconv.Atoi(string(ch.saved[partition.Of([]byte(key), len(ch.saved))][key].Value))
		all = append(all, n)
	}
	return all
}

// backups takes a frequent and a rare series of incremental backups during the bank workload. The rare backups are too
// far apart for the replication logs to hold all changes between them.
type backups struct {
	bank           *bank
	frequent, rare *backupChain

	points, failed, full int
	changed              int // total number of changed partitions
}

// One in rareEvery restore points goes to the rare chain.
const rareEvery = 20

func startBackups(b *bank, seed uint64, longestPause time.Duration) *backups {
	w := b.w
	bs := &backups{bank: b, frequent: w.c.newBackupChain(""), rare: w.c.newBackupChain("")}
	bs.rare.mustAdd(w.c.members(w.main)[0])
	*bs.frequent = *bs.rare
	w.spawn(func() {
		for r := rand.New(rand.NewPCG(seed, 1100)); w.next(r, longestPause) && !w.c.t.Failed(); {
			ch := bs.frequent
			if (bs.points+1)%rareEvery == 0 {
				ch = bs.rare
			}

			// Start transfers, so that the backup overlaps a random step of a transaction.
			b.shuffleMoney(r)
			time.Sleep(between(r, 0, 10*cloudFsync))
			n, _ := w.pick(r)
			if n != nil && bs.add(ch, n.Name()) != nil {
				bs.failed++
			}
		}
	})
	return bs
}

// add tries to take a restore point. The test fails if the point is wrong, or is a full backup without a valid reason.
func (bs *backups) add(ch *backupChain, name string) error {
	t := ch.c.t
	cost, err := ch.add(name, "DHT-Cluster", bs.bank.w.main.String())
	if errors.Is(err, errWrongPoint) {
		t.Error(err)
	}
	if err != nil {
		return err
	}
	bs.bank.checkSum("a restore point", ch.numbers(bs.bank.accounts))
	bs.points++
	bs.changed += cost.changed
	if strings.Contains(cost.whyFull, "without a Raft quorum") {
		bs.full++
	} else if cost.whole > 0 && !bs.bank.w.mayLackJournals.Load() {
		t.Errorf("point %d is no increment: %+v", bs.points, cost)
	}
	return nil
}

// check adds a final restore point to both chains. The workload must have ended.
func (bs *backups) check(members []string) {
	c := bs.bank.w.c
	c.t.Helper()
	for _, ch := range []*backupChain{bs.frequent, bs.rare} {
		c.eventually(5*time.Minute, "backed up", func() error { return bs.add(ch, members[0]) })
	}
	note(c.t, "%d restore points, %d of them full, and %d that failed; %d changed partitions", bs.points, bs.full, bs.failed, bs.changed)
	if bs.changed == 0 {
		c.t.Error("no increment has had a change")
	}
}

// contentOf encodes a value as the HTTP API stores it. Snapshots cannot decode the raw values that cluster.put writes.
func contentOf(text string) string {
	content := partition.Content{Bytes: []byte(text)}
	return string(content.Value())
}
