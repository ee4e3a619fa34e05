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
