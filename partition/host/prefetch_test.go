package host

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"pipelinedht/partition"
	"pipelinedht/partition/replica"
	"pipelinedht/partition/storage/storagetest"
)

func TestLoopsDoNotReadInTurn(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := startColdNode(t, sessionSet{sessions: 20_000, partitions: 64, ttl: time.Hour}, vfs.NewMem(), "data")
		defer n.close()

		for name, loop := range map[string]func(){
			"a listing by the index": func() { n.listPages(partition.Listing{Limit: 200})() },
			"a listing by partition": func() { n.listPages(partition.Listing{Limit: 1500})() },
			"a batch of gets": func() {
				gets := make([]*partition.Request, 20)
				for i := range gets {
					gets[i] = &partition.Request{Read: true, Op: partition.Op{Key: n.key(997 * i)}}
				}
				n.batch(1, gets...)
			},
			"overwrites with a TTL": func() {
				puts := make([]*partition.Request, 200)
				for i := range puts {
					puts[i] = &partition.Request{Op: partition.Op{Kind: partition.OpPut, Key: n.key(97 * i), TTL: time.Hour}}
				}
				n.batch(1, puts...)
			},
			"a follower's deletes": func() {
				deletes := make([]replica.Write, 2000)
				for i := range deletes {
					e := partition.Entry{LogRecord: partition.LogRecord{Kind: partition.EntryDelete, Key: n.key(7 * i)}}
					deletes[i] = replica.Write{Partition: n.partitionOf(string(e.Key)), Entries: []partition.Entry{e}}
				}
				n.node(1).committer.prefetch(deletes)
			},
		} {
			n.restartAfter(func() {})
			start, before := time.Now(), n.disk.Reads.Load()
			loop()
			inTurn := time.Duration(n.disk.Reads.Load()-before) * storagetest.ReadLatency
			if took := time.Since(start); took >= inTurn*2/3 {
				t.Errorf("%s took %v, and would take %v in turn", name, took, inTurn)
			}
		}

		if entries := n.indexedExpiries(1); entries != n.sessions {
			t.Errorf("%d sessions have %d expiries", n.sessions, entries)
		}
	})
}

func TestImportWithTTLsReadsFewKeys(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := startColdNode(t, sessionSet{sessions: 10_000, partitions: 1, ttl: time.Hour}, vfs.NewMem(), "data")
		defer n.close()
		n.putNew(1000, time.Hour)()
		if reads := n.disk.Reads.Load(); reads > 4*expirySample {
			t.Errorf("1,000 new keys took %d reads", reads)
		}
	})
}
