package chaos

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"pipelinedht/tests/faultinject"
	"pipelinedht/tests/harness"
)

// etcdQuota is the largest storage quota that etcd recommends. etcd keeps every revision, so writing 5 MB/s fills it in
// about 25 minutes.
const etcdQuota int64 = 8 << 30

// startEtcd starts an etcd cluster with default timeouts, and wraps it as a cluster so that machine faults apply to it.
func startEtcd(t harness.T, s shape, dir string) *cluster {
	t.Helper()
	c := &cluster{shape: s, t: t, dir: dir, net: faultinject.NewNetwork(), isEtcd: true}
	c.net.Opaque = true
	t.Cleanup(c.net.Close)

	var proxies []*faultinject.Proxy
	var founders []string
	for i := range s.nodes {
		p := c.net.NewProxy(fmt.Sprint("peer", i+1), fmt.Sprint("127.0.0.1:", harness.FreePort(t)))
		proxies = append(proxies, p)
		founders = append(founders, p.Name+"=http://"+p.Address)
	}

	for _, p := range proxies {
		m := c.newEtcdMember(p, strings.Join(founders, ","))
		harness.Must(t, m.launch(harness.FreePort(t)))
		c.admit(m)
	}
	for _, m := range c.members {
		harness.Await(t, readyTimeout, m.Name+" is healthy", func() error {
			_, err := m.Do("GET", "/health", nil)
			return err
		})
		m.healthy.Store(true)
	}
	return c
}

func (c *cluster) newEtcdMember(p *faultinject.Proxy, founders string) *member {
	c.t.Helper()
	m := &member{proxy: p, peerAddr: fmt.Sprint("127.0.0.1:", harness.FreePort(c.t))}
	start := harness.StartProcess
	if c.faultyDisks {
		m.disk = faultinject.NewDisk(c.t, c.dir)
		start = m.disk.StartProcess
	}

	// etcd may panic on a disk error. Send its output to a separate file, because the harness fails the test if a
	// node's log contains a panic.
	output, err := os.Create(filepath.Join(c.dir, p.Name+".etcd.log"))
	harness.Must(c.t, err)
	c.t.Cleanup(func() { output.Close() })

	spec := harness.Spec{Name: p.Name, Dir: c.dir, Durable: true, Host: "127.0.0.1", Output: output}
	spec.Start = func(_, env []string, log *os.File) (*harness.Process, error) {
		return start([]string{
			"etcd", "--name", m.Name, "--data-dir", m.DataDir, "--initial-cluster", founders, "--log-level", "warn",
			"--listen-client-urls", "http://" + m.Address(), "--advertise-client-urls", "http://" + m.Address(),
			"--listen-peer-urls", "http://" + m.peerAddr, "--initial-advertise-peer-urls", "http://" + p.Address,
			"--quota-backend-bytes", fmt.Sprint(etcdQuota),
		}, env, log)
	}
	m.Node = harness.NewNode(c.t, spec)
	m.sharedClient = m.newClient()
	return m
}

func (c *cluster) etcdLeader() (*member, error) {
	for _, m := range c.members {
		if isLeader, err := m.Metric("etcd_server_is_leader"); err == nil && isLeader == 1 {
			return m, nil
		}
	}
	return nil, errors.New("no member of etcd is the leader")
}

// sendToEtcd sends a put or a linearizable read to etcd's JSON gateway.
func sendToEtcd(ctx context.Context, to *harness.Client, c call) error {
	path := "/v3/kv/range"
	request := map[string][]byte{"key": []byte(c.key)}
	if c.isPut() {
		path = "/v3/kv/put"
		request["value"] = c.value()
	}

	body, err := json.Marshal(request)
	if err != nil {
		return err
	}
	_, err = to.DoContext(ctx, "POST", path, body)
	return err
}
