//go:build e2e

package chaos

import (
	"errors"
	"flag"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"pipelinedht/tests/faultinject"
	"pipelinedht/tests/harness"
	"pipelinedht/tests/soak"
)

var (
	timeFlag   = flag.Duration("chaos.time", time.Second, "start another run until this has passed")
	runFlag    = flag.Duration("chaos.run", soak.Size(15*time.Second, 40*time.Second), "inject another fault in a run until this has passed")
	faultFlag  = flag.String("chaos.fault", "", "only faults whose name contains this, or one of several texts that | separates")
	sizesFlag  = flag.Bool("chaos.sizes", false, "give every other seed a second run, in a cluster with much data")
	reportFlag = flag.String("chaos.report", "", "file to which each run is appended; the tables at the end are of all runs in it")
)

func TestMain(m *testing.M) { harness.Main(m) }

// TestChaos executes runs with consecutive seeds, until -chaos.time has passed or five runs have failed.
func TestChaos(t *testing.T) {
	seed, duration := soak.Seed(t), *runFlag
	failpointProgram := harness.Build(t, "failpoints")

	var all []*report
	start := time.Now()
	failures := 0
	last := seed
	const maxFailedRuns = 5
	for i := uint64(0); i == 0 || (time.Since(start) < *timeFlag && failures < maxFailedRuns); i++ {
		for _, s := range shapesOf(seed + i) {
			s.failpointProgram = failpointProgram
			s.program, s.env = failpointProgram, append(s.env, compareAllTheTime)
			r := newReport(seed+i, s)
			name := strings.TrimSpace(fmt.Sprint(r.Seed, " ", s.size))
			if !t.Run(name, func(t *testing.T) { executeRun(t, r, s, duration) }) {
				failures++
			}
			if r.Took == 0 {
				continue // filtered out by -run
			}

			all = append(all, r)
			if *reportFlag != "" {
				harness.Must(t, r.save(*reportFlag))
			}
		}
		last = seed + i
	}

	if *faultFlag != "" && !slices.ContainsFunc(all, func(r *report) bool { return len(r.Faults) > 0 }) {
		t.Errorf("no fault whose name contains %q happened: is there one, and can it happen in such a cluster?", *faultFlag)
	}

	t.Logf("%d runs, seeds %d to %d", len(all), seed, last)
	if *reportFlag != "" {
		var err error
		all, err = readReports(*reportFlag)
		harness.Must(t, err)
		t.Logf("%d runs in %s:", len(all), *reportFlag)
	}
	t.Logf("\n%s", summaryTables(all))
}

func executeRun(t *testing.T, rep *report, s shape, duration time.Duration) {
	start := time.Now()
	defer func() { rep.Took = time.Since(start) }()
	r := newRun(t, rep, s)
	r.log("%s, %d partitions, started in %v", r.shape(), r.Partitions, time.Since(start).Round(time.Millisecond))
	if err := errors.Join(r.workload.preload(preloadedKeys), r.fill()); err != nil {
		r.violation("before any fault: %v", err)
	}
	if r.injectFaults(duration, *faultFlag) {
		r.check()
		r.checkComparison()
	}
	if t.Failed() {
		r.saveArtifacts()
	}
}

// shapesOf returns the shapes of the runs for a seed, adjusted for the flags.
func shapesOf(seed uint64) []shape {
	s := shapeOf(seed)
	if !soak.Enabled {
		s.nodes, s.partitions, s.lastFault = 3, 64, nil // settling after a gray fault can take a minute
		s.brief = *faultFlag == ""
	}
	s.faultyDisks = s.durable && !s.brief && faultinject.CheckDiskFaults() == nil
	if *faultFlag != "" {
		s.lastFault = nil
	}
	if !*sizesFlag || seed%2 == 1 {
		return []shape{s}
	}
	sized := shape{size: large, nodes: 3 + 2*int(seed/4%2), durable: seed/4%3 > 0, partitions: 64, proxied: s.proxied, startTogether: s.startTogether}
	if seed%4 == 2 {
		sized.size, sized.nodes, sized.durable, sized.env = full, 4+int(seed/4%2), false, []string{fullMemoryLimit}
	}
	return []shape{s, sized}
}
