package main

import (
	"fmt"
	"time"

	"pipelinedht/tests/harness"
)

// targetSpaceAmp is the space amplification (disk in use over live data) at which measureSpace stops waiting.
const targetSpaceAmp = 2

// measureSpace deletes 90 % of the bytes on two standalone nodes, and measures how soon the disk space is reclaimed. One
// node loses nine keys in ten. The other loses a few large values, and keeps its many small ones.
func measureSpace(s *sizeBench) {
	type watched struct {
		node    *harness.Node
		doomed  dataset
		deleted time.Time
	}

	kept := newDataset("kept-", s.spaceData/10, kilobyte)
	live := byteSize(kept.Count()) * kept.recordBytes()
	var waiting []watched
	for _, value := range []byteSize{kilobyte, megabyte} {
		w := watched{node: s.startNode("peer1", "", s.partitions), doomed: newDataset("doomed-", s.spaceData-kept.size(), value)}
		s.loadDataset(kept, w.node)
		s.loadDataset(w.doomed, w.node)
		waiting = append(waiting, w)
	}

	for i, w := range waiting {
		s.runDHT("", w.node, "del", "-r", "--yes", w.doomed.prefix)
		waiting[i].deleted = time.Now()
	}

	s.printf("\n%-44s%9s%9s%9s%9s  in use / live\n", "disk after deletes", "after s", "live", "in use", "WAL")
	for len(waiting) > 0 {
		w := waiting[0]
		waiting = waiting[1:]
		files, wal := s.diskInUse(w.node.DataDir)
		if waited := time.Since(w.deleted); files <= targetSpaceAmp*live || waited >= s.spaceWait {
			name := fmt.Sprintf("%v deleted in values of %v", w.doomed.size(), byteSize(w.doomed.valueBytes))
			s.printf("%-44s%9.0f%9v%9v%9v  %.2f\n", name, waited.Seconds(), live, files, wal, files.per(live))
		} else {
			waiting = append(waiting, w)
			s.sleep(s.roundTime / 4)
		}
	}
}
