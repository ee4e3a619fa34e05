package main

import (
	"fmt"
	"time"

	"pipelinedht/cmd/dht/loadgen"
	"pipelinedht/tests/harness"
)

// measureDu compares dht du with a listing of versions. It groups the same keys into few folders and into many, so
// any difference in memory is due to the folders.
func measureDu(b *bench) {
	node := harness.StartSpec(b, harness.Spec{Name: "peer1", Durable: true, Args: b.nodeFlags()})
	all := servers(node)
	b.preload(folderKeys{loadgen.Numbered("", b.listKeys)}, all...)

	commands := []struct {
		name                             string
		args                             []string
		took, cpu, memory, commandMemory []float64
	}{
		{name: "dht keys -o json", args: []string{"keys", "-o", "json"}},
		{name: fmt.Sprintf("dht du, %d folders", b.listKeys/keysPerPrefix), args: []string{"du", "--delimiter", "/"}},
		{name: fmt.Sprintf("dht du, %d folders", b.listKeys), args: []string{"du", "--delimiter", ":"}},
	}

	for range b.rounds {
		for i := range commands {
			c := &commands[i]
			before := b.cpuTime(all)
			result := b.runCommand(time.Hour, "", node, c.args...)
			c.took = append(c.took, result.took.Seconds())
			c.cpu = append(c.cpu, (b.cpuTime(all) - before).Seconds())
			c.memory = append(c.memory, float64(b.residentBytes(all))/1e6)
			c.commandMemory = append(c.commandMemory, float64(result.memory)/1e6)
		}
	}

	title := fmt.Sprintf("one node, on disk, %d keys", b.listKeys)
	b.printf("\n%-44s%9s%12s%12s%9s%12s\n", title, "s", "node CPU s", "/ listing", "node MB", "command MB")
	for _, c := range commands {
		b.printf("%-44s%9.2f%12.2f%12.2f%9.0f%12.0f\n", c.name, median(c.took), median(c.cpu), medianRatio(c.cpu, commands[0].cpu),
			median(c.memory), median(c.commandMemory))
	}
}

// folderKeys turns the key 1234 into 123/4:k. So a folder has ten keys by one delimiter, and one key by the other.
type folderKeys struct{ loadgen.Keys }

// Append implements loadgen.Keys.
func (f folderKeys) Append(key []byte, i int) []byte {
	key = f.Keys.Append(key, i)
	last := len(key) - 1
	return append(key[:last], '/', key[last], ':', 'k')
}
