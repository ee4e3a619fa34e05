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

// measureExport compares the bytes that a node reads for an export with those that the export prints. Reads are
// all that the node asks of the system, so the page cache hides none. The values are binary, so they are printed
// in base64.
func measureExport(s *sized) {
	for _, value := range []amount{100, kilobyte, 30 * kilobyte, megabyte} {
		s.scope(value.String(), func(s *sized) {
			n, size := s.startNode("peer1", "", s.partitions), s.exportData
			if value < kilobyte {
				size /= 4 // so many keys take long to load
			}
			d := newDataset("key-", size, value)
			s.put(d, n)
			s.must(n.Stop()) // empties the block cache and the memtables
			n.Restart()
			node := servers(n)
			s.awaitCompacted(node...)
			read, cpu := s.procBytes(node, "io", "rchar"), s.cpuTime(node)
			printed := s.dht("", n, "export").printed
			read, cpu = s.procBytes(node, "io", "rchar")-read, s.cpuTime(node)-cpu
			if printed < d.size() {
				s.Errorf("the export of %v has only %v", d.size(), printed)
			}
			s.printf("export, values of %v: %v read, %v printed, %.1f s of CPU; read / printed: %.2f, read / values: %.2f\n",
				value, read, printed, cpu.Seconds(), read.per(printed), read.per(d.size()))
		})
	}
}

// bulkValue is the size of the values in measureBulk. They are small, so that the cost of a key shows.
const bulkValue = 100

// measureBulk compares the CPU time of restore and del -r with that of an import, on single nodes. Import and
// restore each fill an empty node. Each figure includes the compactions that follow at once.
func measureBulk(s *sized) {
	d, dir := newDataset("key-", amount(s.bulkKeys)*bulkValue, bulkValue), s.dataDir("files")
	lines := filepath.Join(dir, "lines")
	s.must(d.writeLines(lines))
	for _, program := range s.builds() {
		s.scope("build", func(s *sized) {
			first, second := s.startNode("peer1", program, s.partitions), s.startNode("peer2", program, s.partitions)
			s.printf("\n%-44s%9s%9s  node, both / those of the import\n", fmt.Sprintf("%sCPU us a key, %d keys", buildName(program), d.Count()), "node", "command")
			var importNode, importBoth float64
			measure := func(name string, n *harness.Node, wantKeys bool, args ...string) {
				before := s.cpuTime(servers(n))
				o := s.dht(program, n, args...)
				s.awaitCompacted(servers(n)...)
				perKey := func(cpu time.Duration) float64 { return cpu.Seconds() * 1e6 / float64(d.Count()) }
				node, command := perKey(s.cpuTime(servers(n))-before), perKey(o.cpu)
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
			s.dht(program, first, "backup", backup)
			measure("restore", second, true, "restore", backup)
			measure("del -r", first, false, "del", "-r", "--yes", d.prefix)
		})
	}
}

// writeLines writes a file for dht import. Its values are text, which is the cheapest import.
func (d dataset) writeLines(path string) error {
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

// spaceAim is the ratio of disk in use to live data at which measureSpace stops waiting.
const spaceAim = 2

// measureSpace deletes 90 % of the bytes on two single nodes, and watches their disks. One loses nine of ten
// keys. The other one loses a few large values, and keeps its many small ones.
func measureSpace(s *sized) {
	type watched struct {
		node    *harness.Node
		doomed  dataset
		deleted time.Time
	}
	kept := newDataset("kept-", s.spaceData/10, kilobyte)
	live := amount(kept.Count()) * kept.recordBytes()
	var waiting []watched
	for _, value := range []amount{kilobyte, megabyte} {
		w := watched{node: s.startNode("peer1", "", s.partitions), doomed: newDataset("doomed-", s.spaceData-kept.size(), value)}
		s.put(kept, w.node)
		s.put(w.doomed, w.node)
		waiting = append(waiting, w)
	}
	for i, w := range waiting {
		s.dht("", w.node, "del", "-r", "--yes", w.doomed.prefix)
		waiting[i].deleted = time.Now()
	}
	s.printf("\n%-44s%9s%9s%9s%9s  in use / live\n", "disk after deletes", "after s", "live", "in use", "WAL")
	for len(waiting) > 0 {
		w := waiting[0]
		waiting = waiting[1:]
		files, wal := s.diskInUse(w.node.DataDir)
		if waited := time.Since(w.deleted); files <= spaceAim*live || waited >= s.spaceWait {
			name := fmt.Sprintf("%v deleted in values of %v", w.doomed.size(), amount(w.doomed.valueBytes))
			s.printf("%-44s%9.0f%9v%9v%9v  %.2f\n", name, waited.Seconds(), live, files, wal, files.per(live))
		} else {
			waiting = append(waiting, w)
			s.sleep(s.time / 4)
		}
	}
}
