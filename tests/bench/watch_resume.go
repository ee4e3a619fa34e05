package main

import (
	"bufio"
	"fmt"
	"net/http"
	"strings"
	"time"

	"pipelinedht/httpapi/record"
	"pipelinedht/tests/harness"
)

// measureResume compares the nodes' CPU time for resuming a watch with that for starting one. The logs are full of other
// keys, and nothing has changed since the checkpoint.
func measureResume(b *bench) {
	nodes := b.startPreloaded(true)
	all := servers(nodes...)
	cost := func(since string, limit time.Duration) (milliseconds float64) {
		before := b.cpuTime(all)
		watches := 0
		for start := time.Now(); watches == 0 || time.Since(start) < limit; watches++ {
			b.syncWatch(nodes[0], since)
		}
		return (b.cpuTime(all) - before).Seconds() * 1000 / float64(watches)
	}

	// An open watch would take 30 s to get a checkpoint after the last write. A node that is given one closes it at once.
	cluster, _, _ := strings.Cut(b.syncWatch(nodes[0], "now"), "-")
	checkpoint := fmt.Sprint(cluster, "-", time.Now().UnixMicro())

	cost("now", b.roundTime) // compactions die down
	first := cost(checkpoint, 0)
	var starts, resumes []float64
	for range b.rounds {
		starts = append(starts, cost("now", b.roundTime))
		resumes = append(resumes, cost(checkpoint, b.roundTime))
	}

	start := median(starts)
	b.printf("\nthree nodes on disk, %d other keys\n%-44s%12s\n", b.keys, "", "CPU ms")
	b.printf("%-44s%12.2f\n", "a new watch", start)
	b.printf("%-44s%12.2f  %.2f times\n", "a resume", median(resumes), median(resumes)/start)
	b.printf("%-44s%12.2f  %.2f times\n", "the first one after writes to all partitions", first, first/start)
}

// syncWatch watches a prefix without keys up to its first checkpoint, and returns that.
func (b *bench) syncWatch(n *harness.Node, since string) string {
	b.Helper()
	request, err := http.NewRequestWithContext(b.ctx, http.MethodGet, watchURL(n, since)+"&prefix=quiet/", nil)
	b.must(err)
	resp, err := http.DefaultClient.Do(request)
	b.must(err)
	defer resp.Body.Close()

	line, err := bufio.NewReader(resp.Body).ReadBytes('\n')
	b.must(err)
	e, err := record.ParseEvent(line)
	if err != nil || e.Kind != record.EventSynced {
		b.Fatalf("a watch since %s begins with %s", since, line)
	}
	return e.ID
}
