package main

import (
	"time"
)

// measureBackupRate compares the rate of a backup under load with that of an idle cluster. The backup goes to a pipe.
func measureBackupRate(s *sizeBench) {
	s.compareWithIdle("backup", func(f fixture) func() {
		return func() { s.runDHT(f.program, f.nodes[0], "backup", "-") }
	})
}

// measureRebuildRate compares how fast an empty node replaces a dead node with and without client load. It measures
// from the node's start until the cluster has settled.
func measureRebuildRate(s *sizeBench) {
	s.compareWithIdle("rebuild", func(f fixture) func() {
		victim := f.nodes[2]
		s.kill(victim, f.nodes[0])
		return func() {
			victim.Launch(victim.Port, "--join", f.nodes[0].Address())
			s.must(s.awaitSettled(f.nodes))
		}
	})
}

// compareWithIdle times background work on three idle nodes, and then under 100 GETs a second to the first two. prepare
// does the untimed setup, and returns the work.
func (s *sizeBench) compareWithIdle(name string, prepare func(fixture) (work func())) {
	s.Helper()
	timed := func(f fixture, work func()) (megabytesPerSecond float64) {
		start := time.Now()
		work()
		return f.data.size().per(megabyte) / time.Since(start).Seconds()
	}
	f := s.fixture(3, "", s.data)
	s.warmPageCache(f.nodes...)
	clients := s.load(f.data, 1, servers(f.nodes[:2]...)...)
	clients.Connections, clients.Think = 4, 40*time.Millisecond
	baseline := s.sampleFor(clients, s.idleTime)

	idle := timed(f, prepare(f))
	s.printf("\n%s of %v, idle: %.1f MB/s\n", name, f.data.size(), idle)
	s.awaitCompacted(servers(f.nodes...)...)
	work, busy := prepare(f), 0.0
	during := s.sampleDuring(clients, func() error { busy = timed(f, work); return nil })
	s.printf("%s beside %.0f GETs a second: %.1f MB/s, %.2f of the idle rate\n", name, rate(during), busy, busy/idle)
	s.reportImpact(&row{name: "at rest", samples: []sample{baseline}}, &row{name: "during the " + name, samples: []sample{during}})
	s.printPeakMemory(f.nodes...)

	if s.otherProgram != "" {
		f = s.fixture(3, s.otherProgram, s.data)
		other := timed(f, prepare(f))
		s.printf("\n%s%s, idle: %.1f MB/s; this / other: %.2f\n", buildPrefix(s.otherProgram), name, other, idle/other)
	}
}
