package main

import (
	"cmp"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"pipelinedht/tests/harness"
)

// sizeCommand selects the benchmark at size. Its nodes are on disk, and have a memory limit far below their data.
const sizeCommand = "size"

// sizes are the flags that only the benchmark at size has. An amount of data counts each value once, without keys.
type sizes struct {
	memoryMiB     int
	singleData    amounts
	data          amount
	pebble        bool
	keep          bool
	partitionData amount
	exportData    amount
	bulkKeys      int
	spaceData     amount
	spaceWait     time.Duration
	operatorData  amount
	operatorValue amount
	upgradeData   amount
	writes, adds  int // per second
	away          time.Duration
	timeout       time.Duration
	programs      amount // 2 with -other, else 1
}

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

var commitID = regexp.MustCompile(`^[0-9a-f]{7,40}$`)

func parseSizes(args []string) (settings, sizes, error) {
	s := settings{valueBytes: 1000}
	z := sizes{
		singleData: amounts{100 * megabyte, 3 * gigabyte, 20 * gigabyte}, data: 2700 * megabyte, partitionData: 60 * megabyte,
		exportData: 200 * megabyte, spaceData: 500 * megabyte, operatorData: 3400 * megabyte, operatorValue: 30 * kilobyte, upgradeData: 2 * gigabyte,
	}
	var names []string
	for _, stage := range sizeStages {
		for _, p := range stage.parts {
			names = append(names, p.name)
		}
	}
	flags := flag.NewFlagSet("bench size", flag.ContinueOnError)
	only := flags.String("only", strings.Join(names, ","), "parts to run, separated by commas")
	flags.StringVar(&s.other, "other", "", "`program` or commit of an earlier release: upgrade starts from it; get, backup, rebuild and bulk measure their denominators with it, too")
	flags.IntVar(&s.rounds, "rounds", 3, "rounds of each line; its figures are their medians")
	flags.DurationVar(&s.time, "time", 2*time.Second, "length of one round of one line")
	flags.IntVar(&s.connections, "connections", 64, "connections, each with one request under way")
	flags.IntVar(&s.partitions, "partitions", 1024, "partitions of a cluster, except in catchup and operator")
	flags.DurationVar(&s.idle, "idle", 10*time.Second, "how long clients are watched at rest")
	flags.IntVar(&z.memoryMiB, "memory", 256, "memory limit of each node, in `MiB`")
	flags.Var(&z.singleData, "single-data", "`sizes` of the single nodes in get, the smallest first; single uses the largest")
	flags.Var(&z.data, "data", "`size` of the data on each of three nodes in backup, ycsb, etcd, nats and rebuild")
	flags.BoolVar(&z.pebble, "pebble", true, "compare single and ycsb with bare Pebble, which gets the same data")
	flags.BoolVar(&z.keep, "keep", false, "leave the nodes of -single-data and -data in TMPDIR/dht-bench-kept, and reuse those that are there")
	flags.Var(&z.partitionData, "partition-data", "least `size` of a partition in catchup and operator")
	flags.Var(&z.exportData, "export-data", "`size` of each export")
	flags.IntVar(&z.bulkKeys, "bulk-keys", 300_000, "keys that bulk imports, restores and deletes")
	flags.Var(&z.spaceData, "space-data", "`size` of the data of which space deletes 90 %")
	flags.DurationVar(&z.spaceWait, "space-wait", 5*time.Minute, "how long space waits for the disk at most")
	flags.Var(&z.operatorData, "operator-data", "`size` of the data in operator; each of its five nodes has 3/5 of it")
	flags.Var(&z.operatorValue, "operator-value", "`size` of a value in operator and upgrade")
	flags.Var(&z.upgradeData, "upgrade-data", "`size` of the data on each of three nodes in upgrade")
	flags.IntVar(&z.writes, "writes", 100, "skewed writes a second in catchup, operator and upgrade")
	flags.IntVar(&z.adds, "adds", 200, "adds a second to the hot counter there")
	flags.DurationVar(&z.away, "away", 10*time.Second, "how long a replica is away in catchup")
	flags.DurationVar(&z.timeout, "timeout", 15*time.Minute, "for each command, and each wait for the cluster")
	if err := flags.Parse(args); err != nil {
		return s, z, err
	}
	s.only = strings.Split(*only, ",")
	for _, name := range s.only {
		if !slices.Contains(names, name) {
			return s, z, fmt.Errorf("-only %s: choose from %s", name, strings.Join(names, ","))
		}
	}
	if z.programs = 1; s.other != "" {
		z.programs = 2
		if _, err := exec.LookPath(s.other); err != nil && !commitID.MatchString(s.other) {
			return s, z, fmt.Errorf("-other: give a program or the id of a commit: %w", err)
		}
	}
	switch {
	case flags.NArg() > 0 || min(s.rounds, s.connections, s.partitions, z.memoryMiB, z.bulkKeys, z.writes, z.adds) < 1 ||
		min(s.time, s.idle, z.spaceWait, z.away, z.timeout) <= 0:
		return s, z, errors.New("there are flags only, and numbers and times are positive")
	case min(slices.Min(z.singleData), z.data, z.exportData, z.spaceData, z.operatorData, z.upgradeData) < megabyte || z.partitionData < 10*kilobyte:
		return s, z, errors.New("give at least 1MB of data, and 10kB for a partition")
	case z.operatorValue > min(z.operatorData, z.upgradeData)/10:
		return s, z, errors.New("-operator-value: -operator-data and -upgrade-data must have room for ten values")
	}
	return s, z, nil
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

// amount is a number of bytes, written in decimal units.
type amount int64

const (
	kilobyte amount = 1e3
	megabyte amount = 1e6
	gigabyte amount = 1e9
)

var units = []struct {
	name  string
	bytes amount
}{{"GB", gigabyte}, {"MB", megabyte}, {"kB", kilobyte}, {"B", 1}}

// String implements flag.Value.
func (a amount) String() string {
	for _, u := range units {
		if max(a, -a) >= u.bytes {
			rounded, _ := strconv.ParseFloat(fmt.Sprintf("%.3g", a.per(u.bytes)), 64)
			return strconv.FormatFloat(rounded, 'f', -1, 64) + u.name
		}
	}
	return "0B"
}

// Set implements flag.Value.
func (a *amount) Set(text string) error {
	for _, u := range units {
		if digits, ok := strings.CutSuffix(text, u.name); ok {
			if n, err := strconv.ParseFloat(digits, 64); err == nil && n*float64(u.bytes) >= 1 && n*float64(u.bytes) < 1e15 {
				*a = amount(n*float64(u.bytes) + 0.5)
				return nil
			}
		}
	}
	return errors.New("give a size such as 30kB, 500MB or 2.7GB")
}

// per returns the ratio of two amounts.
func (a amount) per(other amount) float64 { return float64(a) / float64(other) }

// amounts are separated by commas.
type amounts []amount

// String implements flag.Value.
func (all amounts) String() string {
	return strings.ReplaceAll(strings.Trim(fmt.Sprint([]amount(all)), "[]"), " ", ",")
}

// Set implements flag.Value.
func (all *amounts) Set(text string) (err error) {
	fields := strings.Split(text, ",")
	*all = make(amounts, len(fields))
	for i, field := range fields {
		err = cmp.Or(err, (*all)[i].Set(field))
	}
	return err
}

func (all amounts) sum() (total amount) {
	for _, a := range all {
		total += a
	}
	return total
}
