package main

import (
	"context"
	"errors"
	"math/rand/v2"
	"os"
	"time"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/bloom"
)

// barePebble is the storage engine alone, called in this process: one replica, no network and no partitions.
type barePebble struct {
	*pebble.DB
	data dataset
}

// quietLogger drops Pebble's informational messages.
type quietLogger struct{ pebble.Logger }

func (quietLogger) Infof(string, ...any) {}

// startPebble opens a database with the dataset. It has Pebble's defaults, except for Bloom filters, memtables
// of 16 MiB, and half of a node's memory limit as its cache.
func (s *sizeBench) startPebble(d dataset) *barePebble {
	s.Helper()
	options := &pebble.Options{
		CacheSize: int64(s.memoryMiB) << 20 / 2, MemTableSize: 16 << 20, FormatMajorVersion: pebble.FormatNewest, Logger: quietLogger{pebble.DefaultLogger},
	}
	for i := range options.Levels {
		options.Levels[i].FilterPolicy = bloom.FilterPolicy(10)
	}
	db, err := pebble.Open(s.dataDir("pebble"), options)
	s.must(err)
	s.Cleanup(func() { db.Close() })

	start, batch := time.Now(), db.NewBatch()
	var key, value []byte
	for _, number := range d.loadOrder() {
		key, value = d.Append(key[:0], number), d.value(value, number)
		s.must(batch.Set(key, value, nil))
		if batch.Count() == preloadBatchKeys {
			s.must(batch.Commit(pebble.NoSync))
			batch.Reset()
		}
	}
	s.must(batch.Commit(pebble.Sync))
	s.awaitCompacted(server{pid: os.Getpid()})
	s.printf("\nloaded %v into bare Pebble: %.0f s\n", d.size(), time.Since(start).Seconds())
	return &barePebble{db, d}
}

// pebbleRow returns a row that runs w on bare Pebble, with fsync. Its CPU time and memory are those of this whole
// process.
func (s *sizeBench) pebbleRow(w workload, p *barePebble) *row {
	run := s.workloadRunner(w, p.data, s.clientsFor(w), func(_ context.Context, _ int, key string, value []byte) error {
		switch {
		case value != nil:
			return p.Set([]byte(key), value, pebble.Sync)
		case w.scans:
			return p.scan(key, 1+rand.IntN(maxScanLength))
		}
		_, closer, err := p.Get([]byte(key))
		if err != nil {
			return err
		}
		return closer.Close()
	})
	return &row{name: "bare Pebble", run: run, servers: []server{{pid: os.Getpid()}}}
}

// scan reads up to the given number of records after key.
func (p *barePebble) scan(key string, records int) error {
	it, err := p.NewIter(&pebble.IterOptions{LowerBound: []byte(key + "\x00")})
	if err != nil {
		return err
	}
	for ok := it.First(); ok && records > 0 && err == nil; ok = it.Next() {
		_, err = it.ValueAndErr()
		records--
	}
	return errors.Join(err, it.Close())
}
