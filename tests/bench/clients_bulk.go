package main

import (
	"fmt"
	"slices"
	"strings"

	"pipelinedht/tests/bench/app"
)

// longPrefix makes keys of 1 kB.
var longPrefix = "long/" + strings.Repeat("a b/", 247)

// bulkSets are the sets of documents for calls on many keys. Each call handles a whole set.
var bulkSets = []app.Load{
	{Prefix: "tiny/", Keys: 1000, ValueBytes: 20},
	{Prefix: longPrefix, Keys: 200, ValueBytes: 20},
	{Prefix: "medium/", Keys: 200, ValueBytes: 20_000},
	{Prefix: "large/", Keys: 5, ValueBytes: 2_000_000},
}

// longListing is a set of documents that takes many pages to list.
var longListing = app.Load{Prefix: "many/", Keys: 100_000, ValueBytes: 24} // the smallest documents with such IDs need over 20 bytes

// measureBulk compares calls on many keys from Python and Node, and a put that a watcher receives.
func measureBulk(b *bench) {
	ops := []app.Op{app.GetAll, app.PutAll, app.ListKeys, app.ListRecords, app.FirstState}
	scripts := append(b.bulkLoads(inPython, ops...), b.bulkLoads(inNode, ops...)...)
	hasLongKeys := func(load app.Load) bool { return load.Prefix == longPrefix } // Django warns of each such key
	django := slices.DeleteFunc(b.bulkLoads(inDjango, app.GetMany), hasLongKeys)

	lean := *b
	lean.keys = app.MinKeys // only the watched put uses the standard documents
	lean.compareClients(plainLink, scripts, releaseStore, postgresStore, redisStore)
	lean.compareClients(plainLink, django, releaseStore, redisStore)
	lean.compareClients(plainLink, lean.appLoads(1, app.WatchedPut), releaseStore)
}

func (b *bench) bulkLoads(language string, ops ...app.Op) (loads []app.Load) {
	for _, op := range ops {
		sets := bulkSets
		if op == app.ListKeys || op == app.ListRecords {
			sets = append(slices.Clone(sets), longListing)
		}

		for _, load := range sets {
			load.Op = op
			load.Language = language
			load.Callers = 1
			load.Keys = min(load.Keys, b.keys)
			loads = append(loads, load)
		}
	}
	return loads
}

// bulkTitle names a load on one of bulkSets, or on longListing.
func bulkTitle(load app.Load) string {
	size := fmt.Sprint(load.ValueBytes, " B")
	switch {
	case load.Prefix == longPrefix:
		size = "keys of 1 kB"
	case load.Prefix == longListing.Prefix:
		size = fmt.Sprint(load.Keys, " small values")
	case load.ValueBytes >= 1e6:
		size = fmt.Sprint(load.ValueBytes/1e6, " MB")
	case load.ValueBytes >= 1e3:
		size = fmt.Sprint(load.ValueBytes/1e3, " kB")
	}
	return fmt.Sprintf("%s from %s, %s", load.Op, load.Language, size)
}
