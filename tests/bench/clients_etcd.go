package main

import (
	"fmt"
	"net/http"
	"strings"
	"time"

	"pipelinedht/tests/harness"
)

// startEtcd starts three members, and waits until they have a leader.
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
		etcd = append(etcd, server{address: b.remote(address), pid: p.PID()})
	}

	client := &http.Client{Transport: &http.Transport{DisableKeepAlives: true}}
	for _, s := range etcd {
		harness.Await(b, time.Minute, "etcd has a leader", func() error {
			resp, err := client.Get("http://" + s.address + "/health")
			if err != nil {
				return err
			}
			defer resp.Body.Close()
			if resp.StatusCode != http.StatusOK {
				return fmt.Errorf("%s", resp.Status)
			}
			return nil
		})
	}
	return etcd
}
