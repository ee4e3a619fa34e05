package main

import (
	"fmt"

	"pipelinedht/cmd/dht/loadgen"
	"pipelinedht/tests/harness"
)

// measurePrefix measures what applications list all day: the ten keys under a random prefix. It compares that with a
// GET on one node, and with etcd on three.
func measurePrefix(b *bench) {
	b.connections = min(b.connections, 16)
	b.printf("\n%d connections\n", b.connections)
	for _, storage := range []string{"in memory", "on disk"} {
		for _, count := range []int{b.keys, b.listKeys} {
			title := fmt.Sprintf("one node, %s, %d keys", storage, count)
			if b.isSelected(title) {
				b.scope("node", func(b *bench) { b.comparePrefixWithGet(title, storage == "on disk", count) })
			}
		}
	}
	if b.isSelected("etcd") && b.reportPeerVersion("etcd") {
		b.comparePrefixWithEtcd()
	}
}

func (b *bench) comparePrefixWithGet(title string, durable bool, count int) {
	node := servers(harness.StartSpec(b, harness.Spec{Name: "peer1", Durable: durable, Args: b.nodeFlags()}))
	b.keys = count
	b.preload(scrambledKeys{b.numberedKeys()}, node...)
	get := b.readRow("GET", loadgen.HTTP{}, node)
	getAfterListing := b.readRow("GET on a connection that has listed", listFirstProtocol{}, node)
	listing := b.readRow("listing of ten keys", ourListing, node)
	b.report(title, getAfterListing, get, listing)
	for _, r := range []*row{getAfterListing, listing} {
		b.printf("CPU of a %s / GET: %.2f\n", r.name, r.ratio(cpuPerOp, get))
	}
}

func (b *bench) comparePrefixWithEtcd() {
	etcd := b.startEtcd()
	b.fillEtcd(etcd, newDataset("key-", byteSize(b.keys*b.valueBytes), byteSize(b.valueBytes)))
	theirs := b.readRow("etcd range", etcdListing, etcd)
	ours := b.readRow("listing of ten keys", ourListing, servers(b.startPreloaded(true)...))
	ours.baselines = []*row{theirs}
	b.report(fmt.Sprintf("three nodes each, on disk, %d keys", b.keys), theirs, ours)
}

// readRow returns a row that reads the numbered keys, except those of a last prefix that is not full.
func (b *bench) readRow(name string, protocol loadgen.Protocol, all []server) *row {
	keys := loadgen.Numbered("key-", b.keys-b.keys%keysPerPrefix)
	r := &row{name: name, load: b.load(keys, 1, all...), servers: all}
	r.load.Protocol = protocol
	return r
}
