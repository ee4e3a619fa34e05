package serve

import (
	"pipelinedht/cmd/dht/clitest"
	"pipelinedht/cmd/dht/keys"
)

// dht has the commands that the tests of this package use.
var dht = clitest.With(Command, keys.Get, keys.Put)
