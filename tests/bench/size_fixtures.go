package main

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"pipelinedht/tests/harness"
)

// fixture is a cluster with a loaded dataset.
type fixture struct {
	nodes   []*harness.Node
	program string
	data    dataset
}

// fixtureCache holds the preloaded clusters that several benchmarks share. Each cluster is loaded on first use, and is
// stopped when owner's scope ends.
type fixtureCache struct {
	owner    *sizeBench
	clusters []fixture
}

// fixture returns a cluster of count nodes that run program, with size bytes of data in values of 1 kB.
func (s *sizeBench) fixture(count int, program string, size byteSize) fixture {
	s.Helper()
	data := newDataset("key-", size, byteSize(s.valueBytes))
	for _, f := range s.fixtures.clusters {
		if len(f.nodes) == count && f.program == program && f.data == data {
			s.must(s.awaitSettled(f.nodes))
			s.awaitCompacted(servers(f.nodes...)...)
			return f
		}
	}

	f := fixture{program: program, data: data}
	if s.keep {
		f.nodes = s.fixtures.owner.startKept(count, program, data)
	} else {
		f.nodes = s.fixtures.owner.startCluster(count, harness.Spec{Program: program}, s.partitions)
		s.loadDataset(data, f.nodes...)
	}
	s.fixtures.clusters = append(s.fixtures.clusters, f)
	return f
}

// keptDir returns the directory in which -keep leaves clusters for the next run.
func keptDir() string { return filepath.Join(os.TempDir(), "dht-bench-kept") }

// startKept starts a cluster that an earlier run has loaded, or loads one for later runs. The file with the nodes' ports
// is written last, and marks the load as complete.
func (s *sizeBench) startKept(count int, program string, d dataset) (nodes []*harness.Node) {
	s.Helper()
	name := fmt.Sprintf("%d-nodes-%d-keys-%d-partitions", count, d.Count(), s.partitions)
	if program != "" {
		name += "-other"
	}
	spec := harness.Spec{Program: program, Dir: filepath.Join(keptDir(), name)}

	file := filepath.Join(spec.Dir, "ports")
	var ports []int
	if text, err := os.ReadFile(file); err != nil || json.Unmarshal(text, &ports) != nil {
		s.must(errors.Join(os.RemoveAll(spec.Dir), os.MkdirAll(spec.Dir, 0o700)))
		nodes = s.startCluster(count, spec, s.partitions)
		s.loadDataset(d, nodes...)
		for _, n := range nodes {
			ports = append(ports, n.Port)
		}
		text, err := json.Marshal(ports)
		s.must(errors.Join(err, os.WriteFile(file, text, 0o600)))
		return nodes
	}

	for i, port := range ports {
		spec.Name = fmt.Sprint("peer", i+1)
		nodes = append(nodes, s.newNode(spec, s.partitions))
		if i == 0 {
			nodes[i].Launch(port)
		} else {
			nodes[i].Launch(port, "--join", nodes[0].Address()) // an interrupted rebuild may have left it empty
		}
	}

	s.must(s.awaitSettled(nodes))
	for _, n := range nodes {
		s.runDHT(program, n, "ready", "--wait", "--timeout", s.timeout.String())
		if program == "" {
			s.awaitIndex(n)
		}
	}
	s.awaitCompacted(servers(nodes...)...)

	s.printf("\nreusing %s\n", spec.Dir)
	return nodes
}

// awaitIndex waits until a node has its key index. It has to build one if an older release has loaded its data.
func (s *sizeBench) awaitIndex(n *harness.Node) {
	s.Helper()
	s.must(s.await(n.Name+" has its key index", func() error {
		ready, err := n.Metric(`dht_key_index{state="ready"}`)
		if err != nil {
			return harness.Permanent(err)
		}
		if ready == 0 {
			return errors.New("it is not ready")
		}
		return nil
	}))
}

// buildPrefix returns the label for output rows that measure the build given by -other, or "" for this build.
func buildPrefix(program string) string {
	if program == "" {
		return ""
	}
	return "other build: "
}
