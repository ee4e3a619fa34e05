package cluster

import "pipelinedht/cmd/dht/clitest"

// dht has the commands that the tests of this package use.
var dht = clitest.With(Status, Top, Join, Leave, Forget, Config, Where)
