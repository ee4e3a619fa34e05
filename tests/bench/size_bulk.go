package main

import (
	"bufio"
	"encoding/base64"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"time"

	"pipelinedht/tests/harness"
)

// bulkValueBytes is small, so that the cost per key dominates.
const bulkValueBytes = 100

// bulkCost is the CPU time of a command in each round, in microseconds for a key.
type bulkCost struct{ node, withCommand []float64 }

// measureBulk compares the CPU time of export, restore and del -r with that of an import, on single nodes, and each with
// the other build. Import and restore each fill an empty node. Each figure includes the compactions that follow at once.
func measureBulk(s *sizeBench) {
	d := newDataset("key-", byteSize(s.bulkKeys)*bulkValueBytes, bulkValueBytes)
	file := filepath.Join(s.dataDir("files"), "lines")
	s.must(d.writeImportFile(file, recordLine))

	costs := make(map[string]bulkCost) // by buildPrefix and name
	programs := s.builds()
	for range s.rounds {
		for _, program := range programs {
			s.scope("build", func(s *sizeBench) { s.runBulkRound(program, d, file, costs) })
		}
		slices.Reverse(programs)
	}
	if s.Failed() || s.ctx.Err() != nil {
		return
	}

	s.printf("\n%-44s%9s%14s  both / those of\n", fmt.Sprintf("CPU us a key, %d keys", d.Count()), "node", "with command")
	for _, name := range []string{"import", "export", "restore", "del -r"} {
		cost, ok := costs[name]
		if !ok {
			continue
		}

		compare := func(title string, other bulkCost) {
			s.printf("  %.2f, %.2f %s", medianRatio(cost.node, other.node), medianRatio(cost.withCommand, other.withCommand), title)
		}
		s.printf("%-44s%9.1f%14.1f", name, median(cost.node), median(cost.withCommand))
		compare("import", costs["import"])
		if s.otherProgram != "" {
			compare("other build", costs[buildPrefix(s.otherProgram)+name])
		}
		s.printf("\n")
	}
}

// runBulkRound imports the file into a new node, runs the other selected commands, and appends to their costs.
func (s *sizeBench) runBulkRound(program string, d dataset, file string, costs map[string]bulkCost) {
	perKey := func(cpu time.Duration) float64 { return cpu.Seconds() * 1e6 / float64(d.Count()) }
	measure := func(name string, n *harness.Node, wantKeys bool, args ...string) {
		before := s.cpuTime(servers(n))
		result := s.runDHT(program, n, args...)
		s.awaitCompacted(servers(n)...)
		used := s.cpuTime(servers(n)) - before

		name = buildPrefix(program) + name
		costs[name] = bulkCost{append(costs[name].node, perKey(used)), append(costs[name].withCommand, perKey(used+result.cpu))}
		if _, _, err := n.Get(d.key(d.Count() - 1)); (err == nil) != wantKeys {
			s.Errorf("the last key after %s: got the error %v, want it to exist: %t", name, err, wantKeys)
		}
	}

	first := s.startNode("peer1", program, s.partitions)
	measure("import", first, true, "import", file)
	if s.isSelected("export") {
		measure("export", first, true, "export")
	}
	if s.isSelected("restore") {
		backup := filepath.Join(s.dataDir("backup"), "file")
		s.runDHT(program, first, "backup", backup)
		measure("restore", s.startNode("peer2", program, s.partitions), true, "restore", backup)
	}
	if s.isSelected("del -r") {
		measure("del -r", first, false, "del", "-r", "--yes", d.prefix)
	}
}

// writeImportFile writes a file for dht import. line makes a row of a key and a random text.
func (d dataset) writeImportFile(path string, line func(key, text string) string) error {
	file, err := os.Create(path)
	if err != nil {
		return err
	}
	w := bufio.NewWriter(file)
	for _, number := range d.loadOrder() {
		text := base64.RawStdEncoding.EncodeToString(d.value(nil, number, 0))[:d.valueBytes]
		fmt.Fprintln(w, line(d.key(number), text)) // Flush has the error
	}
	return errors.Join(w.Flush(), file.Close())
}
