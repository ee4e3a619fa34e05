// Command peers is the benchmark's application with the Go clients of etcd and NATS, both with their defaults.
package main

import (
	"fmt"

	"pipelinedht/tests/bench/app"
)

func main() { app.Main(connect) }

func connect(cluster app.Cluster) (app.Client, error) {
	switch cluster.Store {
	case "etcd":
		return connectEtcd(cluster)
	case "NATS":
		return connectNATS(cluster)
	}
	return nil, fmt.Errorf("unknown store %q", cluster.Store)
}
