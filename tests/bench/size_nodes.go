package main

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"time"

	"pipelinedht/partition/notify"
	"pipelinedht/tests/harness"
)

// newNode returns a durable node with the memory limit, without starting it. Its data is removed when the scope ends,
// unless spec names a directory.
func (s *sizeBench) newNode(spec harness.Spec, partitions int) *harness.Node {
	s.Helper()
	if spec.Dir == "" {
		spec.Dir = harness.Dir(s, "log")
		s.Cleanup(func() { os.RemoveAll(filepath.Join(spec.Dir, spec.Name)) }) // after a failure only the log stays
	}
	spec.Durable = true
	spec.Env = []string{fmt.Sprintf("GOMEMLIMIT=%dMiB", s.memoryMiB)}
	// With --missing 404, a GET of a key that was never loaded counts as a failure.
	spec.Args = []string{"--partitions", strconv.Itoa(partitions), "--missing", "404"}
	return harness.NewNode(s, spec)
}

// startNode starts a standalone node.
func (s *sizeBench) startNode(name string, partitions int) *harness.Node {
	s.Helper()
	n := s.newNode(harness.Spec{Name: name}, partitions)
	n.Launch(harness.FreePort(s))
	n.AwaitReady()
	return n
}

// startCluster starts a settled cluster of the nodes peer1, peer2 and so on.
func (s *sizeBench) startCluster(count int, spec harness.Spec, partitions int) []*harness.Node {
	s.Helper()
	nodes := make([]*harness.Node, count)
	for i := range nodes {
		spec.Name = fmt.Sprint("peer", i+1)
		nodes[i] = s.newNode(spec, partitions)
		nodes[i].Launch(harness.FreePort(s))
		nodes[i].AwaitReady()
	}
	s.must(s.awaitSettled(harness.JoinAll(s, nodes)))
	return nodes
}

// sleep is time.Sleep, but aborts the part if the run is interrupted.
func (s *sizeBench) sleep(d time.Duration) {
	s.Helper()
	if !notify.Sleep(s.ctx, d) {
		s.Fatalf("%v", s.ctx.Err())
	}
}

// await polls until try succeeds, the timeout passes or the run is interrupted.
func (s *sizeBench) await(what string, try func() error) error {
	err := harness.PollEvery(s.roundTime/8, s.timeout, func() error {
		if err := s.ctx.Err(); err != nil {
			return harness.Permanent(err)
		}
		return try()
	})
	if err != nil {
		return fmt.Errorf("wait until %s: %w", what, err)
	}
	return nil
}

// awaitSettled waits until every replica is in sync and on its target node.
func (s *sizeBench) awaitSettled(nodes []*harness.Node) error {
	return s.await("the cluster has settled", func() error {
		for _, n := range nodes {
			if !n.Running() {
				return harness.Permanent(fmt.Errorf("%s has exited", n.Name))
			}
		}
		_, err := harness.Settled(nodes)
		return err
	})
}

// kill kills victim with SIGKILL, deletes its data, and waits until the survivor's map marks it as down.
func (s *sizeBench) kill(victim, survivor *harness.Node) {
	s.Helper()
	victim.Kill()
	s.must(os.RemoveAll(victim.DataDir))
	s.must(s.await(victim.Name+" is down", func() error {
		ring, err := survivor.Ring()
		if err == nil && slices.ContainsFunc(ring.Peers, func(p harness.RingPeer) bool { return p.Name == victim.Name && p.State == "active" }) {
			return fmt.Errorf("%s has it as active", survivor.Name)
		}
		return err
	}))
}

// awaitCompacted waits until the servers have almost stopped writing, so that no row pays for earlier compactions.
func (s *sizeBench) awaitCompacted(all ...server) {
	s.Helper()
	s.must(s.await("compactions have ended", func() error {
		before := s.procBytes(all, "io", "wchar")
		s.sleep(s.roundTime / 2)
		if written := s.procBytes(all, "io", "wchar") - before; written > megabyte {
			return fmt.Errorf("%v were written in %v", written, s.roundTime/2)
		}
		return nil
	}))
}

// printPeakMemory prints each node's peak resident memory since its start.
func (s *sizeBench) printPeakMemory(nodes ...*harness.Node) {
	s.Helper()
	limit := byteSize(s.memoryMiB) << 20
	s.printf("\n%-44s%12s%12s%12s\n", fmt.Sprintf("memory, with a limit of %d MiB", s.memoryMiB), "peak MiB", "peak/limit", "disk/limit")
	for _, n := range nodes {
		peak := s.procBytes(servers(n), "status", "VmHWM")
		tables := s.diskInUse(n.DataDir)
		s.printf("%-44s%12d%12.2f%12.1f\n", n.Name, peak>>20, peak.per(limit), tables.per(limit))
	}
}

// warmPageCache reads the nodes' sstables, ending with the first node. Some virtual machines evict the pages of idle
// files, and the benchmark would then measure the device.
func (s *sizeBench) warmPageCache(nodes ...*harness.Node) {
	s.Helper()
	for _, n := range slices.Backward(nodes) {
		tables, err := filepath.Glob(filepath.Join(n.DataDir, "store", "*.sst"))
		s.must(err)
		for _, table := range tables {
			if _, err := os.ReadFile(table); !os.IsNotExist(err) { // a compaction may have deleted it
				s.must(err)
			}
		}
	}
}
