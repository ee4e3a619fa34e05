package lock

import (
	"pipelinedht/cmd/dht/clitest"
	"pipelinedht/cmd/dht/cluster"
	"pipelinedht/cmd/dht/keys"
	"pipelinedht/cmd/dht/serve"
)

// dht has the commands that the tests of this package use.
var dht = clitest.With(Command, keys.Get, keys.Put, keys.Del, cluster.Token, serve.Command)
