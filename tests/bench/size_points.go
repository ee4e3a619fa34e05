package main

import (
	"math/rand/v2"
	"slices"
	"time"

	"pipelinedht/cmd/dht/loadgen"
)

// repository is a backup directory, together with the cluster whose restore points it holds.
type repository struct {
	fixture
	dir    string
	points int
}

// measurePoints measures continuous backup. Its steps share one repository, because a full backup takes long.
func measurePoints(s *sizeBench) {
	repo := &repository{fixture: s.fixture(s.pointNodes, "", s.data), dir: s.dataDir("repository")}
	clients := s.fixtureLoad(repo.fixture, 0.95)
	clients.Skew = loadgen.YCSBSkew

	var withoutPoints sample
	// Measure the baseline first. After the first restore point, the nodes retain their logs for the next increment.
	if s.isSelected("clients") {
		s.runDHT("", repo.nodes[0], "status", "--clear-backup") // a cluster reused by -keep may have been backed up
		s.warmPageCache(repo.nodes...)
		withoutPoints = s.sampleFor(clients, s.pointInterval)
	}

	backup, stored := s.addPoint(repo)
	s.printf("\nfull backup of %v: %.1f s, %v stored\n", repo.data.size(), backup.took.Seconds(), stored)
	if s.isSelected("clients") { // right after the baseline, because the machine's speed drifts
		s.warmPageCache(repo.nodes...)
		s.reportClientsWithPoint(repo, clients, withoutPoints)
	}

	var restore commandResult
	if s.isSelected("chain") || s.isSelected("memory") {
		restore = s.restoreIntoNewNode(repo)
	}

	if s.isSelected("increment") {
		for range s.rounds {
			s.reportIncrement(repo)
		}
	}
	if s.isSelected("memory") {
		s.reportCommandMemory(backup, restore)
	}
	if s.isSelected("chain") {
		s.reportChain(repo, restore)
	}

	s.printPeakMemory(repo.nodes...)
}

// reportIncrement compares the I/O of an incremental backup with the size of the changed data. It counts bytes at the
// nodes' system calls, so network reads and page cache hits are included. Some rounds also include background work: a
// compaction, which shows in the bytes written, or counting the keys of a small store.
func (s *sizeBench) reportIncrement(repo *repository) {
	all := servers(repo.nodes...)
	changed := s.overwrite(repo.fixture, repo.data.Count()/1000)
	s.awaitCompacted(all...)
	read, written := s.procBytes(all, "io", "rchar"), s.procBytes(all, "io", "wchar")
	result, stored := s.addPoint(repo)
	read, written = s.procBytes(all, "io", "rchar")-read, s.procBytes(all, "io", "wchar")-written
	s.printf("increment of 0.1 %% of the keys, %v: %.1f s, %v read, %v written and sent, %v stored; read / changed: %.2f, stored / changed: %.2f\n",
		changed, result.took.Seconds(), read, written, stored, read.per(changed), stored.per(changed))
}

// reportClientsWithPoint measures the clients for one backup interval, and then during the incremental backup of their
// writes.
func (s *sizeBench) reportClientsWithPoint(repo *repository, clients loadgen.Load, without sample) {
	between := s.sampleFor(clients, s.pointInterval)
	during := s.sampleDuring(clients, func() error { s.addPoint(repo); return nil })
	s.printf("\n%-44s%12s%9s%9s%9s%9s\n", "YCSB B, Zipfian", "requests/s", "s", "p99 ms", "max ms", "errors")
	printRow := func(name string, one sample) {
		s.printf("%-44s%12.0f%9.1f%9.1f%9.0f%9d\n", name, rate(one), one.Elapsed.Seconds(), latency(0.99)(one), latency(1)(one), one.Failures())
	}
	printRow("without points", without)
	printRow("between two points", between)
	printRow("during a point", during)
	share := min(1, during.Elapsed.Seconds()/s.pointInterval.Seconds())
	mean := share*rate(during) + (1-share)*rate(between)
	s.printf("rate with a point every %v / without points: %.2f, / between points: %.2f\n", s.pointInterval, mean/rate(without), mean/rate(between))
}

// reportCommandMemory shows how the peak memory of dht backup and dht restore depends on the data size, by repeating
// both commands with a tenth of the data.
func (s *sizeBench) reportCommandMemory(backup, restore commandResult) {
	tenth := &repository{fixture: s.fixture(s.pointNodes, "", s.data/10), dir: s.dataDir("repository")}
	compare := func(name string, large, small commandResult) {
		s.printf("memory of dht %s: %v, with a tenth of the data %v: %.2f\n", name, large.memory, small.memory, large.memory.per(small.memory))
	}
	smallBackup, _ := s.addPoint(tenth)
	compare("backup", backup, smallBackup)
	compare("restore", restore, s.restoreIntoNewNode(tenth))
}

// reportChain adds incremental backups that together change a tenth of the keys. It then compares the time to restore
// the whole chain with the time to restore only the full backup.
func (s *sizeBench) reportChain(repo *repository, full commandResult) {
	start := time.Now()
	for repo.points < s.chainPoints {
		s.overwrite(repo.fixture, repo.data.Count()/10/s.chainPoints)
		_, stored := s.addPoint(repo)
		if stored > repo.data.size()/2 {
			s.Fatalf("point %d has %v, so it has begun a new chain: give a smaller -chain", repo.points, stored)
		}
	}
	s.printf("\ngrew the chain to %d points: %.0f s\n", repo.points, time.Since(start).Seconds())
	chain := s.restoreIntoNewNode(repo)
	s.printf("restore of the chain: %.1f s, %v of memory; of the full backup: %.1f s; chain / full: %.2f\n",
		chain.took.Seconds(), chain.memory, full.took.Seconds(), chain.took.Seconds()/full.took.Seconds())
}

// addPoint adds a restore point, and returns by how much the repository has grown.
func (s *sizeBench) addPoint(repo *repository) (result commandResult, stored byteSize) {
	s.Helper()
	before := s.diskInUse(repo.dir)
	result = s.runDHT("", repo.nodes[0], "backup", repo.dir)
	repo.points++
	after := s.diskInUse(repo.dir)
	return result, after - before
}

// restoreIntoNewNode restores the last point into an empty node, which is removed afterwards.
func (s *sizeBench) restoreIntoNewNode(repo *repository) (result commandResult) {
	s.scope("restore", func(s *sizeBench) {
		n := s.startNode("restored", s.partitions)
		result = s.runDHT("", n, "restore", repo.dir)
		_, _, err := n.Get(repo.data.key(repo.data.Count() - 1))
		s.must(err)
	})
	return result
}

// overwrite rewrites about count random keys, and at least one. It returns the total size of those keys and values.
func (s *sizeBench) overwrite(f fixture, count int) byteSize {
	s.Helper()
	numbers := make([]int, max(count, 1))
	for i := range numbers {
		numbers[i] = rand.IntN(f.data.Count())
	}
	slices.Sort(numbers)
	numbers = slices.Compact(numbers)
	s.forEachBatch(len(numbers), func(_, from, end int) error {
		return s.postBatch(servers(f.nodes...)[0], f.data.appendBatch(nil, numbers[from:end]))
	})
	return byteSize(len(numbers)) * f.data.recordBytes()
}
