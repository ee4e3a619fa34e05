package main

import (
	"bufio"
	"encoding/base64"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"time"

	"pipelinedht/tests/harness"
)

// bulkValueBytes is small, so that the cost per key dominates.
const bulkValueBytes = 100

// measureBulk compares the CPU time of restore and del -r with that of an import, on single nodes. Import and
// restore each fill an empty node. Each figure includes the compactions that follow at once.
func measureBulk(s *sizeBench) {
	d, dir := newDataset("key-", byteSize(s.bulkKeys)*bulkValueBytes, bulkValueBytes), s.dataDir("files")
	lines := filepath.Join(dir, "lines")
	s.must(d.writeImportFile(lines))
	for _, program := range s.builds() {
		s.scope("build", func(s *sizeBench) {
			first, second := s.startNode("peer1", program, s.partitions), s.startNode("peer2", program, s.partitions)
			s.printf("\n%-44s%9s%9s  node, both / those of the import\n", fmt.Sprintf("%sCPU us a key, %d keys", buildPrefix(program), d.Count()), "node", "command")
			var importNode, importBoth float64
			measure := func(name string, n *harness.Node, wantKeys bool, args ...string) {
				before := s.cpuTime(servers(n))
				result := s.runDHT(program, n, args...)
				s.awaitCompacted(servers(n)...)
				perKey := func(cpu time.Duration) float64 { return cpu.Seconds() * 1e6 / float64(d.Count()) }
				node, command := perKey(s.cpuTime(servers(n))-before), perKey(result.cpu)
				if importNode == 0 {
					importNode, importBoth = node, node+command
				}
				s.printf("%-44s%9.1f%9.1f  %.2f, %.2f\n", name, node, command, node/importNode, (node+command)/importBoth)
				if _, _, err := n.Get(d.key(d.Count() - 1)); (err == nil) != wantKeys {
					s.Errorf("the last key after %s: got the error %v, want it to exist: %t", name, err, wantKeys)
				}
			}
			backup := filepath.Join(s.dataDir("backup"), "file")
			measure("import", first, true, "import", lines)
			s.runDHT(program, first, "backup", backup)
			measure("restore", second, true, "restore", backup)
			measure("del -r", first, false, "del", "-r", "--yes", d.prefix)
		})
	}
}

// writeImportFile writes a file for dht import. Its values are text, which is the cheapest import.
func (d dataset) writeImportFile(path string) error {
	file, err := os.Create(path)
	if err != nil {
		return err
	}
	w := bufio.NewWriter(file)
	for number := range d.Count() {
		text := base64.RawStdEncoding.EncodeToString(d.value(nil, number, 0))[:d.valueBytes]
		fmt.Fprintf(w, `{"key":%q,"value":%q}`+"\n", d.key(number), text) // Flush has the error
	}
	return errors.Join(w.Flush(), file.Close())
}
