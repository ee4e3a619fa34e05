package data

import (
	"pipelinedht/cmd/dht/clitest"
	"pipelinedht/cmd/dht/cluster"
	"pipelinedht/cmd/dht/keys"
	"pipelinedht/cmd/dht/serve"
)

// dht has the commands that the tests of this package use.
var dht = clitest.With(
	Backup, Restore, Export, Import,
	keys.Get, keys.Put, keys.Del, keys.Keys, keys.Count, keys.Expire, cluster.Join, cluster.Leave, cluster.Token,
	cluster.Status, serve.Command,
)
