package main

import (
	"errors"
	"fmt"
	"os"
	"slices"

	"golang.org/x/sys/unix"

	"pipelinedht/tests/harness"
)

// sizeCommand selects the benchmark at size. Its nodes are on disk, and have a memory limit far below their data.
const sizeCommand = "size"

// sized is one part of the benchmark at size under way.
type sized struct {
	*bench
	sizes
	shared *shared
}

type sizePart struct {
	name string
	run  func(*sized)
	data func(sizes) amount // on the disk at one time, in all replicas
}

// sizeStages are the parts in their order. The parts of a stage share their nodes, so data is loaded once.
var sizeStages = []struct {
	name  string
	parts []sizePart
}{
	{"node", []sizePart{
		{"get", measureGet, func(z sizes) amount { return z.singleData.sum() + z.singleData[0] }},
		{"single", measureSingle, func(z sizes) amount { return z.singleData.sum() + z.inPebble(slices.Max(z.singleData)) }},
	}},
	{"cluster", []sizePart{
		{"backup", measureBackupRate, func(z sizes) amount { return z.inClusters() }},
		{"ycsb", measureYCSB, func(z sizes) amount { return z.inClusters() + z.inPebble(z.data) }},
		{"etcd", measureEtcdAtSize, func(z sizes) amount { return z.inClusters() + 5*z.data + 3*gigabyte }},
		{"nats", measureNATSAtSize, func(z sizes) amount { return z.inClusters() + 4*z.data }},
		{"rebuild", measureRebuildRate, func(z sizes) amount { return z.inClusters() }},
	}},
	{"own", []sizePart{
		{"catchup", measureCatchUp, func(z sizes) amount { return 4 * catchUpPartitions * z.partitionData }},
		{"export", measureExport, func(z sizes) amount { return z.exportData }},
		{"bulk", measureBulk, func(z sizes) amount { return amount(z.bulkKeys) * 10 * bulkValue }},
		{"space", measureSpace, func(z sizes) amount { return 2 * z.spaceData }},
		{"operator", runOperator, func(z sizes) amount { return 6 * z.operatorData }},
		{"upgrade", runUpgrade, func(z sizes) amount { return 3 * z.upgradeData }},
	}},
}

func (z sizes) inClusters() amount { return z.programs * 3 * z.data }

func (z sizes) inPebble(data amount) amount {
	if z.pebble {
		return data
	}
	return 0
}

// measure runs the chosen parts. After one has failed, the others still run.
func (z sizes) measure(b *bench) {
	var disk unix.Statfs_t
	b.must(unix.Statfs(os.TempDir(), &disk))
	free := amount(disk.Bavail) * amount(disk.Bsize)
	if z.keep {
		kept, _ := b.diskInUse(keptDir())
		free += kept // it need not be loaded again
	}
	b.must(z.checkDisk(b.only, free))
	if commitID.MatchString(b.other) {
		b.other = harness.BuildCommit(b, b.other)
	}
	for _, stage := range sizeStages {
		b.scope(stage.name, func(b *bench) {
			kept := &shared{owner: &sized{bench: b, sizes: z}}
			for _, p := range stage.parts {
				if slices.Contains(b.only, p.name) {
					b.part(p.name, func(b *bench) { p.run(&sized{b, z, kept}) })
				}
			}
		})
	}
}

// checkDisk returns an error if one of the chosen parts needs more than is free.
func (z sizes) checkDisk(only []string, free amount) error {
	var errs []error
	for _, stage := range sizeStages {
		for _, p := range stage.parts {
			// A quarter more is for keys and compactions, and the rest for logs and the nodes' reserve.
			if need := p.data(z)*5/4 + gigabyte; slices.Contains(only, p.name) && need > free {
				errs = append(errs, fmt.Errorf("%s needs %v of disk, and %s has %v free: give smaller sizes (-h), another TMPDIR, or leave it out with -only",
					p.name, need, os.TempDir(), free))
			}
		}
	}
	return errors.Join(errs...)
}

// scope is bench.scope.
func (s *sized) scope(name string, f func(*sized)) {
	s.bench.scope(name, func(b *bench) { f(&sized{b, s.sizes, s.shared}) })
}
