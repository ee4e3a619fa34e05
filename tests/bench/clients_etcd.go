package main

import (
	"fmt"
	"net/http"
	"strings"
	"time"

	"pipelinedht/tests/harness"
)

// startEtcd starts three members, and waits until they have a leader. If ca is not nil, they serve clients over TLS
// with the certificate named "node".
func (b *bench) startEtcd(ca *harness.CA) []server {
	b.Helper()
	scheme := "http://"
	transport := &http.Transport{DisableKeepAlives: true}
	var flags []string
	if ca != nil {
		scheme = "https://"
		transport.TLSClientConfig = ca.TLS("")
		flags = []string{"--cert-file", ca.File("node.crt"), "--key-file", ca.File("node.key")}
	}

	var members []string
	var ports []int
	for i := range 3 {
		ports = append(ports, harness.FreePort(b), harness.FreePort(b))
		members = append(members, fmt.Sprintf("member%d=http://%s", i, b.remote(fmt.Sprint("127.0.0.1:", ports[2*i+1]))))
	}

	var etcd []server
	for i, member := range members {
		name, peerURL, _ := strings.Cut(member, "=")
		clientURL := fmt.Sprintf("%s127.0.0.1:%d", scheme, ports[2*i])
		p := b.startProcess(append([]string{"etcd", "--name", name, "--data-dir", b.dataDir(name),
			"--listen-client-urls", clientURL, "--advertise-client-urls", clientURL,
			"--listen-peer-urls", fmt.Sprint("http://127.0.0.1:", ports[2*i+1]), "--initial-advertise-peer-urls", peerURL,
			"--initial-cluster", strings.Join(members, ","), "--log-level", "warn"}, flags...)...)
		etcd = append(etcd, server{address: b.remote(strings.TrimPrefix(clientURL, scheme)), pid: p.PID()})
	}

	for _, s := range etcd {
		harness.Await(b, time.Minute, "etcd has a leader", func() error {
			resp, err := (&http.Client{Transport: transport}).Get(scheme + s.address + "/health")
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
