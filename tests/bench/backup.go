package main

import (
	"path/filepath"
	"time"

	"pipelinedht/tests/harness"
)

// backupValue is the size of the values that measureBackup saves. With 100,000 keys that makes 100 MB.
const backupValue = 1000

// measureBackup backs a cluster up and restores it, beside clients with a light load.
func measureBackup(b *bench) {
	b.valueBytes = backupValue
	nodes := b.startFull(false)
	all := servers(nodes...)
	clients := b.lightLoad(b.numbered(), all...)
	file := filepath.Join(harness.Dir(b, "backup"), "file")
	rest, saving, restoring := &line{name: "at rest"}, &line{name: "during the backup"}, &line{name: "while it is restored"}
	full := b.memory(all)
	var took []time.Duration
	run := func(args ...string) func() error {
		return func() error {
			begun := time.Now()
			if r := harness.ExecWithTimeout(b, time.Hour, "", append(args, file, "--addr", all[0].address)...); r.Exit != 0 {
				b.Fatalf("%v: %+v", args, r)
			}
			took = append(took, time.Since(begun))
			return nil
		}
	}
	// One round is enough: each lasts for many seconds.
	rest.samples = append(rest.samples, b.beside(clients, func() error { <-time.After(5 * b.time); return nil }))
	saving.samples = append(saving.samples, b.beside(clients, run("backup")))
	restoring.samples = append(restoring.samples, b.beside(clients, run("restore", "--overwrite")))
	b.printf("\nthree nodes, three copies, in memory: %.0f MB saved in %.1f s and restored in %.1f s; memory %.0f MB before and %.0f MB after\n",
		float64(b.keys*backupValue)/1e6, took[0].Seconds(), took[1].Seconds(), float64(full)/1e6, float64(b.memory(all))/1e6)
	b.reportBeside(rest, saving, restoring)
}
