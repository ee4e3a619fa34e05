package main

// measureExport measures the read amplification of an export: the bytes that the node reads, over those printed. It
// counts reads at the system call, so the page cache hides none. The values are binary, so they are printed in base64.
func measureExport(s *sizeBench) {
	for _, value := range []byteSize{100, kilobyte, 30 * kilobyte, megabyte} {
		s.scope(value.String(), func(s *sizeBench) {
			n := s.startNode("peer1", "", s.partitions)
			size := s.exportData
			if value < kilobyte {
				size /= 4 // the full number of keys would take too long to load
			}
			d := newDataset("key-", size, value)
			s.loadDataset(d, n)

			s.must(n.Stop()) // empties the block cache and the memtables
			n.Restart()
			node := servers(n)
			s.awaitCompacted(node...)

			read := s.procBytes(node, "io", "rchar")
			cpu := s.cpuTime(node)
			printed := s.runDHT("", n, "export").printed
			read = s.procBytes(node, "io", "rchar") - read
			cpu = s.cpuTime(node) - cpu

			if printed < d.size() {
				s.Errorf("the export of %v has only %v", d.size(), printed)
			}
			s.printf("export, values of %v: %v read, %v printed, %.1f s of CPU; read / printed: %.2f, read / values: %.2f\n",
				value, read, printed, cpu.Seconds(), read.per(printed), read.per(d.size()))
		})
	}
}
