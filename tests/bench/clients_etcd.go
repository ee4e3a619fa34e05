package main

import (
	"errors"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"
	"time"

	"pipelinedht/tests/harness"
)

// startEtcd starts three members, and returns them with the leader first.
func (b *bench) startEtcd() []server {
	b.Helper()
	var members []string
	var ports []int
	for i := range 3 {
		ports = append(ports, harness.FreePort(b), harness.FreePort(b))
		members = append(members, fmt.Sprintf("member%d=http://%s", i, b.remote(fmt.Sprint("127.0.0.1:", ports[2*i+1]))))
	}

	var etcd []server
	for i, member := range members {
		name, peerURL, _ := strings.Cut(member, "=")
		address := fmt.Sprint("127.0.0.1:", ports[2*i])
		p := b.startProcess("etcd", "--name", name, "--data-dir", b.dataDir(name),
			"--listen-client-urls", "http://"+address, "--advertise-client-urls", "http://"+address,
			"--listen-peer-urls", fmt.Sprint("http://127.0.0.1:", ports[2*i+1]), "--initial-advertise-peer-urls", peerURL,
			"--initial-cluster", strings.Join(members, ","), "--log-level", "warn")
		etcd = append(etcd, server{address: b.remote(address), local: address, pid: p.PID()})
	}

	harness.Await(b, time.Minute, "etcd has a leader", func() error {
		leader := slices.IndexFunc(etcd, isEtcdLeader)
		if leader < 0 {
			return errors.New("no member reports that it is the leader")
		}
		etcd[0], etcd[leader] = etcd[leader], etcd[0]
		return nil
	})
	return etcd
}

func isEtcdLeader(member server) bool {
	resp, err := http.Get("http://" + member.local + "/metrics")
	if err != nil {
		return false
	}
	defer resp.Body.Close()

	metrics, err := io.ReadAll(resp.Body)
	return err == nil && strings.Contains(string(metrics), "\netcd_server_is_leader 1\n")
}
