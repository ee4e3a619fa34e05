package main

import (
	"path/filepath"
	"time"

	"pipelinedht/tests/harness"
)

// backupValueBytes makes a backup of 100 MB from the default of 100,000 keys.
const backupValueBytes = 1000

// measureBackup times a backup and a restore, and their impact on clients with a light load.
func measureBackup(b *bench) {
	b.valueBytes = backupValueBytes
	nodes := b.startPreloaded(false)
	all := servers(nodes...)
	clients := b.lightLoad(b.numberedKeys(), all...)
	file := filepath.Join(harness.Dir(b, "backup"), "file")

	baseline := &row{name: "at rest"}
	saving := &row{name: "during the backup"}
	restoring := &row{name: "while it is restored"}
	full := b.residentBytes(all)

	var took []time.Duration
	run := func(args ...string) func() error {
		return func() error {
			start := time.Now()
			if r := harness.ExecWithTimeout(b, time.Hour, "", append(args, file, "--addr", all[0].address)...); r.Exit != 0 {
				b.Fatalf("%v: %+v", args, r)
			}
			took = append(took, time.Since(start))
			return nil
		}
	}

	// One round is enough: each lasts for many seconds.
	baseline.samples = append(baseline.samples, b.sampleDuring(clients, func() error { <-time.After(5 * b.roundTime); return nil }))
	saving.samples = append(saving.samples, b.sampleDuring(clients, run("backup")))
	restoring.samples = append(restoring.samples, b.sampleDuring(clients, run("restore", "--overwrite")))

	b.printf("\nthree nodes, three replicas, in memory: %.0f MB saved in %.1f s and restored in %.1f s; memory %.0f MB before and %.0f MB after\n",
		float64(b.keys*backupValueBytes)/1e6, took[0].Seconds(), took[1].Seconds(), float64(full)/1e6, float64(b.residentBytes(all))/1e6)
	b.reportImpact(baseline, saving, restoring)
}
