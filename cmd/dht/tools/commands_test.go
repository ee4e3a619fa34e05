package tools

import (
	"pipelinedht/cmd/dht/clitest"
	"pipelinedht/cmd/dht/keys"
	"pipelinedht/cmd/dht/serve"
)

// dht has the commands that the tests of this package use.
var dht = clitest.With(Bench, keys.Get, keys.Put, keys.Keys, serve.Command)
