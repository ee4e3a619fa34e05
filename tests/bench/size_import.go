package main

import (
	"fmt"
	"math"
	"path/filepath"
	"slices"

	"pipelinedht/tests/harness"
)

const documentBytes = 1000

// importForm is a way to write the rows of a file for dht import.
type importForm struct {
	name  string
	flags []string
	line  func(key, text string) string // text is random, and as long as the value should be
}

var importForms = []importForm{
	{"plain values", nil, recordLine},
	{"documents", nil, func(key, text string) string { return recordLine(key, documentOf(key, text)) }},
	{"objects as values", nil, func(key, text string) string { return fmt.Sprintf(`{"key":%q,"value":%s}`, key, documentOf(key, text)) }},
	{"objects, by --key", []string{"--key", "id"}, documentOf},
}

func recordLine(key, value string) string { return fmt.Sprintf(`{"key":%q,"value":%q}`, key, value) }

// documentOf returns a JSON object of short strings and numbers, about as long as text.
func documentOf(key, text string) string {
	document := fmt.Appendf(nil, `{"id":%q`, key)
	for i := 0; len(document)+20 < len(text); i++ {
		rest := text[len(document):]
		document = fmt.Appendf(document, `,"field%d":%q,"count%[1]d":%[3]d`, i, rest[:4+rest[0]%16], int(rest[1])*int(rest[2]))
	}
	return string(document) + "}"
}

// importCost has a figure for each round.
type importCost struct{ cpuPerKey, megabytesPerSecond, fsyncsPerMegabyte []float64 }

// measureImport compares imports of JSON documents with one of plain values, each into an empty node.
func measureImport(s *sizeBench) {
	d := newDataset("key-", byteSize(s.bulkKeys)*bulkValueBytes, documentBytes)
	dir := s.dataDir("files")
	for _, form := range importForms {
		s.must(d.writeImportFile(filepath.Join(dir, form.name), form.line))
	}

	costs := make(map[string]importCost) // by buildPrefix and form
	forms := slices.Clone(importForms)
	for range s.rounds {
		for _, program := range s.builds() {
			for _, form := range forms {
				name := buildPrefix(program) + form.name
				args := append([]string{"import", filepath.Join(dir, form.name)}, form.flags...)
				s.scope("import", func(s *sizeBench) { costs[name] = s.appendImportCost(costs[name], program, d, args) })
			}
		}
		slices.Reverse(forms)
	}
	if s.Failed() || s.ctx.Err() != nil {
		return
	}

	s.printf("\n%-44s%14s%9s%9s%13s\n", fmt.Sprintf("import of %d values of 1 kB", d.Count()), "CPU us a key", "/ plain", "MB/s", "fsyncs a MB")
	for _, program := range s.builds() {
		plain := costs[buildPrefix(program)+importForms[0].name]
		for _, form := range importForms {
			name := buildPrefix(program) + form.name
			cost := costs[name]
			s.printf("%-44s%14.1f%9.2f%9.1f%13.1f\n", name, median(cost.cpuPerKey), medianRatio(cost.cpuPerKey, plain.cpuPerKey),
				median(cost.megabytesPerSecond), median(cost.fsyncsPerMegabyte))
		}
	}
}

// appendImportCost runs an import into a new node. The CPU time is that of both, without later compactions, which do not
// depend on how the values came.
func (s *sizeBench) appendImportCost(cost importCost, program string, d dataset, args []string) importCost {
	n := s.startNode("peer1", program, s.partitions)
	fsyncsBefore := s.fsyncs(n, program)
	cpuBefore := s.cpuTime(servers(n))

	result := s.runDHT(program, n, args...)
	cpu := s.cpuTime(servers(n)) - cpuBefore + result.cpu
	fsyncs := s.fsyncs(n, program) - fsyncsBefore
	_, _, err := n.Get(d.key(d.Count() - 1))
	s.must(err)

	megabytes := float64(d.size()) / 1e6
	cost.cpuPerKey = append(cost.cpuPerKey, cpu.Seconds()*1e6/float64(d.Count()))
	cost.megabytesPerSecond = append(cost.megabytesPerSecond, megabytes/result.took.Seconds())
	cost.fsyncsPerMegabyte = append(cost.fsyncsPerMegabyte, fsyncs/megabytes)
	return cost
}

// fsyncs returns how many commits a node has made durable. It is NaN for an earlier release, which does not count them.
func (s *sizeBench) fsyncs(n *harness.Node, program string) float64 {
	count, err := n.Metric("dht_fsync_seconds_count")
	if err != nil && program != "" {
		return math.NaN()
	}
	s.must(err)
	return count
}
