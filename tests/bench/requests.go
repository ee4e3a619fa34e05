package main

import "pipelinedht/tests/harness"

// measureRequests compares GET and PUT on three-node clusters with a bare HTTP server that has no store. It covers
// direct and forwarded requests, one and three replicas, and in-memory and fsynced writes.
func measureRequests(b *bench) {
	bare, logging := []server{b.startBare(false)}, []server{b.startBare(true)}
	memory, disk := b.startPreloaded(false), b.startPreloaded(true)
	one, oneOnDisk := b.startPreloaded(false, "--replicas", "1"), b.startPreloaded(true, "--replicas", "1")
	// at returns a row that sends its requests to the node target, using only keys that the node primary serves.
	at := func(name string, reads float64, target, primary *harness.Node, all []*harness.Node, baselines ...*row) *row {
		return &row{name: name, load: b.load(b.keysServedBy(primary), reads, servers(target)...), servers: servers(all...), baselines: baselines}
	}
	gets := &row{name: "bare GET", load: b.load(b.numberedKeys(), 1, bare...), servers: bare}
	local := at("GET at the primary", 1, memory[1], memory[1], memory, gets)
	b.report("three replicas, in memory", gets, local,
		at("GET through another node", 1, memory[2], memory[1], memory, local, gets))

	puts := &row{name: "bare PUT", load: b.load(b.numberedKeys(), 0, bare...), servers: bare}
	synced := &row{name: "bare PUT, fsynced", load: b.load(b.numberedKeys(), 0, logging...), servers: logging, baselines: []*row{puts}}
	memory1 := at("PUT, one replica, in memory", 0, one[1], one[1], one, puts)
	disk1 := at("PUT, one replica, fsynced", 0, oneOnDisk[1], oneOnDisk[1], oneOnDisk, memory1, synced)
	b.report("at the primary", puts, synced, memory1,
		at("PUT, three replicas, in memory", 0, memory[1], memory[1], memory, memory1),
		disk1,
		at("PUT, three replicas, fsynced", 0, disk[1], disk[1], disk, disk1, synced))
}

// measureLarge is measureRequests with values of 1 MiB, on fewer connections.
func measureLarge(b *bench) {
	b.valueBytes, b.keys, b.connections = 1<<20, 64, min(b.connections, 16)
	b.printf("\n%d connections, values of 1 MiB\n", b.connections)
	measureRequests(b)
}
