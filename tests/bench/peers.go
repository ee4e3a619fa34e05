package main

import (
	"bufio"
	"errors"
	"fmt"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"time"

	"pipelinedht/cmd/dht/loadgen"
	"pipelinedht/tests/harness"
)

// measurePeers compares PipelineDHT with etcd, NATS and Redis. In this package a "peer" is such a system, not a node.
// Both sides have the same replication, durability and number of connections, and take turns in the same rounds. The
// peers keep their defaults unless a table's title says otherwise.
func measurePeers(b *bench) {
	for _, peer := range []struct {
		program string
		measure func(*bench)
	}{{"etcd", measureEtcd}, {"nats-server", measureNATS}, {"redis-server", measureRedis}} {
		if b.reportPeerVersion(peer.program) {
			peer.measure(b)
		}
	}
}

// reportPeerVersion prints the version of a program, and reports whether it is installed.
func (b *bench) reportPeerVersion(program string) bool {
	version, err := exec.Command(program, "--version").Output()
	if err != nil {
		b.printf("\n%s is not installed: make bench-peers does that\n", program)
		return false
	}
	first, _, _ := strings.Cut(string(version), "\n")
	b.printf("\n%s\n", first)
	return true
}

// measureEtcd compares with etcd's JSON gateway. Every write eventually reaches all three disks. etcd responds once a
// quorum has it, PipelineDHT once all replicas have it.
func measureEtcd(b *bench) {
	etcd := b.startEtcd()
	b.preloadPeer(etcdProtocol{}, b.numberedKeys(), etcd...)
	nodes := b.startPreloaded(true)
	put, get := b.putGetRows(nodes)
	b.compare("three members, three replicas, fsynced", "etcd", etcdProtocol{}, etcd, put, get)

	txns := b.transferRow("etcd Txn", etcdTxn, manyAccounts, etcd)
	transfers := b.transferRow("etcd read and Txn", etcdTransfer, manyAccounts, etcd)
	b.report("the same, two of 10,000 accounts", txns, transfers,
		b.transferRow("transfer", atomicTransfer, manyAccounts, put.servers, txns, transfers))

	const allKeys = `{"create_request":{"key":"AA==","range_end":"AA=="}}`
	ours := b.startWatcher("GET", watchURL(nodes[0], "now"), "")
	ours.awaitSynced(b)
	b.reportWatchLatency("the same",
		watchTarget{"etcd: ", etcdProtocol{}, b.startWatcher("POST", "http://"+etcd[0].address+"/v3/watch", allKeys), etcd},
		watchTarget{"", loadgen.HTTP{}, ours, servers(nodes...)})
}

// startEtcd starts three members, and waits until they have a leader.
func (b *bench) startEtcd(flags ...string) []server { return b.startEtcdWith(nil, flags...) }

// startEtcdWith is startEtcd with TLS for clients, by the CA's certificate "node", unless ca is nil.
func (b *bench) startEtcdWith(ca *harness.CA, flags ...string) []server {
	b.Helper()
	scheme := "http://"
	transport := &http.Transport{DisableKeepAlives: true}
	if ca != nil {
		scheme = "https://"
		transport.TLSClientConfig = ca.TLS("")
		flags = append(flags, "--cert-file", ca.File("node.crt"), "--key-file", ca.File("node.key"))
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

// measureNATS compares with a NATS key-value bucket of three replicas. A write is fsynced on a quorum before the
// response. Any replica serves a GET, so reads may be stale.
func measureNATS(b *bench) {
	members := b.startNATS()
	b.preloadPeer(natsProtocol{}, b.numberedKeys(), members...)
	put, get := b.putGetRows(b.startPreloaded(true))
	b.compare("three servers, three replicas, fsynced", "NATS", natsProtocol{}, members, put, get)
}

// startNATS starts three servers with the bucket.
func (b *bench) startNATS() []server { return b.startNATSWith(nil) }

// startNATSWith is startNATS with TLS for the clients that ask for it, by the CA's certificate "node", unless ca is nil.
func (b *bench) startNATSWith(ca *harness.CA) []server {
	b.Helper()
	ports, routes := make([]int, 3), make([]string, 3)
	for i := range ports {
		ports[i] = harness.FreePort(b)
		routes[i] = fmt.Sprintf("nats://127.0.0.1:%d", ports[i])
	}

	var members []server
	for i, port := range ports {
		dir := b.dataDir(fmt.Sprint("nats", i))
		config := fmt.Sprintf("server_name: member%d\njetstream { store_dir: %q, sync_interval: always }\ncluster { name: bench, listen: \"127.0.0.1:%d\", routes: [%s] }\n",
			i, dir, port, strings.Join(routes, ", "))
		if ca != nil {
			config += fmt.Sprintf("tls { cert_file: %q, key_file: %q }\nallow_non_tls: true\n", ca.File("node.crt"), ca.File("node.key"))
		}
		file := filepath.Join(dir, "config")
		b.must(os.WriteFile(file, []byte(config), 0o600))
		members = append(members, b.startServer(func(port string) []string {
			return []string{"nats-server", "--config", file, "--addr", "127.0.0.1", "--port", port}
		}))
	}

	harness.Await(b, time.Minute, "NATS has the bucket", func() error { return createBucket(members[0].address) })
	return members
}

// createBucket sends what the clients of NATS send to create a bucket.
func createBucket(address string) error {
	conn, err := net.Dial("tcp", address)
	if err != nil {
		return err
	}
	defer conn.Close()
	_ = conn.SetDeadline(time.Now().Add(5 * time.Second))

	const stream = `{"name":"KV_` + natsBucket + `","subjects":["$KV.` + natsBucket + `.>"],"num_replicas":3,"max_msgs_per_subject":1,"allow_direct":true}`
	fmt.Fprintf(conn, "CONNECT {}\r\nSUB inbox 1\r\nPUB $JS.API.STREAM.CREATE.KV_%s inbox %d\r\n%s\r\n", natsBucket, len(stream), stream)

	lines := bufio.NewScanner(conn)
	for lines.Scan() {
		if resp := lines.Text(); strings.HasPrefix(resp, "{") {
			if strings.Contains(resp, `"error"`) {
				return errors.New(resp)
			}
			return nil
		}
	}
	return fmt.Errorf("no response: %w", lines.Err())
}

// measureRedis compares with three independent in-memory Redis servers, each with a third of the clients and no
// replication. Then it compares with a single server that fsyncs before it responds.
func measureRedis(b *bench) {
	memory := []server{b.startRedis(), b.startRedis(), b.startRedis()}
	for _, s := range memory {
		b.preloadPeer(redisProtocol{}, b.numberedKeys(), s)
	}
	nodes := b.startPreloaded(false, "--replicas", "1")
	put, get := b.putGetRows(nodes)
	sets, gets := b.compare("three servers, one replica, in memory", "Redis", redisProtocol{}, memory, put, get)
	b.compareBatched(sets, gets, nodes)

	disk := []server{b.startRedis(redisFsyncs...)}
	b.preloadPeer(redisProtocol{}, b.numberedKeys(), disk...)
	node := harness.StartDurable(b, "alone", b.nodeFlags()...)
	b.preload(b.numberedKeys(), servers(node)...)
	put, get = b.putGetRows([]*harness.Node{node})
	sets, gets = b.compare("one server, one replica, fsynced", "Redis", redisProtocol{}, disk, put, get)
	b.compareBatched(sets, gets, []*harness.Node{node})
}

func (b *bench) startRedis(args ...string) server {
	b.Helper()
	dir := b.dataDir("redis")
	return b.startServer(func(port string) []string {
		return append([]string{"redis-server", "--bind", "127.0.0.1", "--port", port, "--dir", dir, "--save", ""}, args...)
	})
}

// compareBatched compares Redis pipelines with our batches: first with arbitrary keys, then with batches that go to
// their keys' primary. The second is fair too, because Redis Cluster clients also route by key.
func (b *bench) compareBatched(sets, gets *row, nodes []*harness.Node) {
	b.Helper()
	put, get := b.putGetRows(nodes)
	rows := []*row{b.batchedRow(sets, pipelinedProtocol{redisProtocol{}}), b.batchedRow(gets, pipelinedProtocol{redisProtocol{}})}
	rows = append(rows, b.batchedRow(put, batchProtocol{}, rows[0]), b.batchedRow(get, batchProtocol{}, rows[1]))
	if len(nodes) > 1 {
		for i, n := range nodes {
			keys := b.keysServedBy(n)
			put.load.Targets[i].Keys, get.load.Targets[i].Keys = keys, keys
		}
		put.name, get.name = "PUT at the primary", "GET at the primary"
		rows = append(rows, b.batchedRow(put, batchProtocol{}, rows[0]), b.batchedRow(get, batchProtocol{}, rows[1]))
	}
	b.report("the same, with pipelines and batches", rows...)
}

// compare prints a table of a peer's rows and ours, with the ratios of our rates to theirs. It returns the peer's rows.
func (b *bench) compare(title, name string, protocol loadgen.Protocol, theirs []server, put, get *row) (puts, gets *row) {
	b.Helper()
	with := func(what string, reads float64) *row {
		r := &row{name: name + " " + what, load: b.load(b.numberedKeys(), reads, theirs...), servers: theirs}
		r.load.Protocol = protocol
		return r
	}
	puts, gets = with("put", 0), with("get", 1)
	put.baselines, get.baselines = []*row{puts}, []*row{gets}
	b.report(title, puts, put, gets, get)
	return puts, gets
}

// preloadPeer writes all keys to a peer's servers, in its protocol.
func (b *bench) preloadPeer(protocol loadgen.Protocol, keys loadgen.Keys, dst ...server) {
	b.Helper()
	l := b.load(keys, 0, dst...)
	l.Protocol, l.Connections = protocol, 256
	b.must(l.Each(b.ctx, loadgen.Put, func(int) {}))
}
