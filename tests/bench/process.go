package main

import (
	"fmt"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"time"

	"pipelinedht/tests/harness"
)

// server is a process whose CPU time and memory are measured.
type server struct {
	address string // host:port
	local   string // in a cloud, the address that bypasses the proxy
	pid     int
	forks   bool // whether to include the CPU time of child processes
}

func servers(nodes ...*harness.Node) []server {
	all := make([]server, len(nodes))
	for i, n := range nodes {
		all[i] = server{address: n.Address(), pid: n.PID()}
	}
	return all
}

// startServer starts a program on a free port, and waits until it accepts connections.
func (b *bench) startServer(argv func(port string) []string) server {
	b.Helper()
	port := harness.FreePort(b)
	p := b.startProcess(argv(strconv.Itoa(port))...)
	address := fmt.Sprintf("127.0.0.1:%d", port)
	harness.Await(b, time.Minute, address+" accepts connections", func() error {
		conn, err := net.Dial("tcp", address)
		if err == nil {
			conn.Close()
		}
		return err
	})
	return server{address: address, pid: p.PID()}
}

// remote returns the address that clients and peers should use for a server: that of a latency-adding proxy if b.cloud
// is set, and otherwise the server's own.
func (b *bench) remote(address string) string {
	if b.cloud == nil {
		return address
	}
	return b.cloud.Proxy(address)
}

func (b *bench) starter() harness.Starter {
	if b.cloud != nil {
		return b.cloud.StartProcess
	}
	if b.core == "" {
		return harness.StartProcess
	}

	pin := []string{"taskset", "--cpu-list", b.core}
	return func(argv, env []string, output *os.File) (*harness.Process, error) {
		return harness.StartProcess(slices.Concat(pin, argv), env, output)
	}
}

// startProcess starts a program that is killed when the scope ends.
func (b *bench) startProcess(argv ...string) *harness.Process {
	b.Helper()
	log, err := os.Create(filepath.Join(harness.Dir(b, "log"), "log"))
	b.must(err)
	p, err := b.starter()(argv, nil, log)
	b.must(err)
	b.Cleanup(func() {
		p.Kill()
		log.Close()
	})
	return p
}
