package main

import (
	"errors"
	"net"
	"os/exec"
	"slices"
	"strings"
	"time"

	"pipelinedht/tests/harness"
)

// redisFsyncs holds the flags that make Redis fsync each write before responding, and disable AOF rewrites.
var redisFsyncs = []string{"--appendonly", "yes", "--appendfsync", "always", "--auto-aof-rewrite-percentage", "0"}

// startReplicatedRedis starts a primary and two replicas, and returns them in that order. Replication is asynchronous,
// so clients must send WAIT.
func (b *bench) startReplicatedRedis() []server {
	b.Helper()
	primary := b.startRedis(slices.Concat(redisFsyncs, []string{"--repl-diskless-sync-delay", "0"})...)
	primary.address = b.remote(primary.address)
	host, port, err := net.SplitHostPort(primary.address)
	b.must(err)

	members := []server{primary}
	for range 2 {
		replica := b.startRedis(slices.Concat(redisFsyncs, []string{"--replicaof", host, port})...)
		harness.Await(b, time.Minute, "a replica of Redis logs the primary's writes", func() error { return checkRedisReplica(replica) })
		members = append(members, replica)
	}
	return members
}

// checkRedisReplica returns an error until the replica has finished its initial sync and the AOF rewrite that follows.
func checkRedisReplica(replica server) error {
	info, err := exec.Command("redis-cli", "-u", "redis://"+replica.address, "INFO").Output()
	if err != nil {
		return err
	}
	for _, want := range []string{"master_link_status:up", "aof_enabled:1", "aof_rewrite_in_progress:0", "aof_rewrite_scheduled:0"} {
		if !strings.Contains(string(info), want) {
			return errors.New("its INFO lacks " + want)
		}
	}
	return nil
}

func (b *bench) startRedis(args ...string) server {
	b.Helper()
	dir := b.dataDir("redis")
	return b.startServer(func(port string) []string {
		return append([]string{"redis-server", "--bind", "127.0.0.1", "--port", port, "--dir", dir, "--save", ""}, args...)
	})
}
