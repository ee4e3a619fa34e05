package keys

import (
	"pipelinedht/cmd/dht/clitest"
	"pipelinedht/cmd/dht/serve"
)

// dht has the commands that the tests of this package use.
var dht = clitest.With(Get, Put, Add, Expire, Del, Keys, Count, Du, Atomic, Watch, serve.Command)
