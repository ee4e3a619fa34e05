package main

import (
	"errors"
	"flag"
	"fmt"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"time"
)

// sizeSettings holds the flags that only the size benchmark has. Data sizes exclude keys and replication.
type sizeSettings struct {
	memoryMiB          int
	singleData         byteSizes
	data               byteSize
	pebble             bool
	keep               bool
	pointNodes         int
	pointInterval      time.Duration
	chainPoints        int
	partitionData      byteSize
	exportData         byteSize
	bulkKeys           int
	spaceData          byteSize
	spaceWait          time.Duration
	operatorData       byteSize
	operatorValueSize  byteSize
	upgradeData        byteSize
	writeRate, addRate int // per second
	downtime           time.Duration
	timeout            time.Duration
	numBuilds          byteSize // 2 with -other, else 1
}

var commitID = regexp.MustCompile(`^[0-9a-f]{7,40}$`)

func parseSizeFlags(args []string) (settings, sizeSettings, error) {
	s := settings{valueBytes: 1000}
	ss := sizeSettings{
		singleData: byteSizes{100 * megabyte, 3 * gigabyte, 20 * gigabyte}, data: 2700 * megabyte, partitionData: 60 * megabyte,
		exportData: 200 * megabyte, spaceData: 500 * megabyte, operatorData: 3400 * megabyte, operatorValueSize: 30 * kilobyte, upgradeData: 2 * gigabyte,
	}

	var names []string
	for _, stage := range sizeStages {
		for _, p := range stage.parts {
			names = append(names, p.name)
		}
	}

	flags := flag.NewFlagSet("bench size", flag.ContinueOnError)
	only := flags.String("only", strings.Join(names, ","), "parts to run, separated by commas")
	flags.StringVar(&s.otherProgram, "other", "", "`program` or commit of an earlier release: upgrade starts from it; get, backup, ycsb, rebuild, bulk and import compare with it, and so does single up to the size of -data")
	flags.Func("rows", "`regexp` that selects among the workloads of YCSB, the rows of bulk, and the steps of points: increment, clients, memory and chain", s.setRows)
	flags.IntVar(&s.rounds, "rounds", 3, "rounds of each row; its figures are their medians")
	flags.DurationVar(&s.roundTime, "time", 2*time.Second, "length of one round of one row")
	flags.IntVar(&s.connections, "connections", 64, "connections, each with one request in flight")
	flags.IntVar(&s.partitions, "partitions", 1024, "partitions of a cluster, except in catchup and operator")
	flags.DurationVar(&s.idleTime, "idle", 10*time.Second, "how long clients are measured at rest")
	flags.IntVar(&ss.memoryMiB, "memory", 256, "memory limit of each node, in `MiB`")
	flags.Var(&ss.singleData, "single-data", "`sizes` of the single nodes in get, the smallest first; single uses the largest")
	flags.Var(&ss.data, "data", "`size` of the data on each of three nodes in backup, ycsb, etcd, nats, rebuild, repair, points and pieces; scrub takes up to 100MB of it, and compare 300MB")
	flags.BoolVar(&ss.pebble, "pebble", true, "compare single and ycsb with bare Pebble, which gets the same data")
	flags.BoolVar(&ss.keep, "keep", false, "leave the nodes of -single-data and -data in TMPDIR/dht-bench-kept, and reuse those that are there")
	flags.IntVar(&ss.pointNodes, "point-nodes", 3, "nodes of the cluster in points and pieces")
	flags.DurationVar(&ss.pointInterval, "every", time.Minute, "time between two restore points, in points and pieces")
	flags.IntVar(&ss.chainPoints, "chain", 1000, "length of the chain that points restores")
	flags.Var(&ss.partitionData, "partition-data", "minimum `size` of a partition in catchup and operator")
	flags.Var(&ss.exportData, "export-data", "`size` of each export")
	flags.IntVar(&ss.bulkKeys, "bulk-keys", 300_000, "keys that bulk imports, exports, restores and deletes; import takes a tenth as many")
	flags.Var(&ss.spaceData, "space-data", "`size` of the data of which space deletes 90 %")
	flags.DurationVar(&ss.spaceWait, "space-wait", 5*time.Minute, "how long space waits for the disk at most")
	flags.Var(&ss.operatorData, "operator-data", "`size` of the data in operator; each of its five nodes has 3/5 of it")
	flags.Var(&ss.operatorValueSize, "operator-value", "`size` of a value in operator and upgrade")
	flags.Var(&ss.upgradeData, "upgrade-data", "`size` of the data on each of three nodes in upgrade")
	flags.IntVar(&ss.writeRate, "writes", 100, "skewed writes a second in catchup, operator and upgrade")
	flags.IntVar(&ss.addRate, "adds", 200, "adds a second to the hot counter there")
	flags.DurationVar(&ss.downtime, "away", 10*time.Second, "how long a replica is away in catchup")
	flags.DurationVar(&ss.timeout, "timeout", 15*time.Minute, "for each command, and each wait for the cluster")
	if err := flags.Parse(args); err != nil {
		return s, ss, err
	}

	s.only = strings.Split(*only, ",")
	for _, name := range s.only {
		if !slices.Contains(names, name) {
			return s, ss, fmt.Errorf("-only %s: choose from %s", name, strings.Join(names, ","))
		}
	}

	ss.numBuilds = 1
	if s.otherProgram != "" {
		ss.numBuilds = 2
		if _, err := exec.LookPath(s.otherProgram); err != nil && !commitID.MatchString(s.otherProgram) {
			return s, ss, fmt.Errorf("-other: give a program or the id of a commit: %w", err)
		}
	}

	switch {
	case flags.NArg() > 0 || min(s.rounds, s.connections, s.partitions, ss.memoryMiB, ss.bulkKeys, ss.writeRate, ss.addRate, ss.pointNodes, ss.chainPoints) < 1 ||
		min(s.roundTime, s.idleTime, ss.spaceWait, ss.downtime, ss.timeout, ss.pointInterval) <= 0:
		return s, ss, errors.New("there are flags only, and numbers and times are positive")
	case min(slices.Min(ss.singleData), ss.data, ss.exportData, ss.spaceData, ss.operatorData, ss.upgradeData) < megabyte || ss.partitionData < 10*kilobyte:
		return s, ss, errors.New("give at least 1MB of data, and 10kB for a partition")
	case ss.operatorValueSize > min(ss.operatorData, ss.upgradeData)/10:
		return s, ss, errors.New("-operator-value: -operator-data and -upgrade-data must each hold ten values")
	}
	return s, ss, nil
}
