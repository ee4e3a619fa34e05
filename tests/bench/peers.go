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

// measurePeers compares the table with what people would use instead: as many copies, as durable, with as
// many connections, at the same time. The others keep their defaults where a title does not say something
// else.
func measurePeers(b *bench) {
	for _, peer := range []struct {
		program string
		measure func(*bench)
	}{{"etcd", measureEtcd}, {"nats-server", measureNATS}, {"redis-server", measureRedis}} {
		if b.announcePeer(peer.program) {
			peer.measure(b)
		}
	}
}

// announcePeer prints the version of a program, and reports whether it is installed.
func (b *bench) announcePeer(program string) bool {
	version, err := exec.Command(program, "--version").Output()
	if err != nil {
		b.printf("\n%s is not installed: make bench-peers does that\n", program)
		return false
	}
	first, _, _ := strings.Cut(string(version), "\n")
	b.printf("\n%s\n", first)
	return true
}

// measureEtcd compares with the JSON gateway of etcd. Every write is on all three disks in the end: on a
// majority before etcd answers, and on all before we do.
func measureEtcd(b *bench) {
	etcd := b.startEtcd()
	b.fillPeers(etcdJSON{}, b.numbered(), etcd...)
	nodes := b.startFull(true)
	put, get := b.ours(nodes)
	b.compare("three members, three copies, fsynced", "etcd", etcdJSON{}, etcd, put, get)

	const allKeys = `{"create_request":{"key":"AA==","range_end":"AA=="}}`
	ours := b.follow("GET", feedOf(nodes[0], "now"), "")
	ours.awaitSynced(b)
	b.reportFeeds("the same",
		feeding{"etcd: ", etcdJSON{}, b.follow("POST", "http://"+etcd[0].address+"/v3/watch", allKeys), etcd},
		feeding{"", loadgen.HTTP{}, ours, servers(nodes...)})
}

// startEtcd starts three members, and waits until they have a leader.
func (b *bench) startEtcd(flags ...string) []server {
	b.Helper()
	var members []string
	var ports []int
	for i := range 3 {
		ports = append(ports, harness.FreePort(b), harness.FreePort(b))
		members = append(members, fmt.Sprintf("member%d=http://127.0.0.1:%d", i, ports[2*i+1]))
	}
	var etcd []server
	for i, member := range members {
		name, peerURL, _ := strings.Cut(member, "=")
		clientURL := fmt.Sprintf("http://127.0.0.1:%d", ports[2*i])
		p := b.startProcess(append([]string{"etcd", "--name", name, "--data-dir", b.dataDir(name),
			"--listen-client-urls", clientURL, "--advertise-client-urls", clientURL,
			"--listen-peer-urls", peerURL, "--initial-advertise-peer-urls", peerURL,
			"--initial-cluster", strings.Join(members, ","), "--log-level", "warn"}, flags...)...)
		etcd = append(etcd, server{strings.TrimPrefix(clientURL, "http://"), p.PID()})
	}
	for _, s := range etcd {
		harness.Await(b, time.Minute, "etcd has a leader", func() error {
			answer, err := http.Get("http://" + s.address + "/health")
			if err != nil {
				return err
			}
			defer answer.Body.Close()
			if answer.StatusCode != http.StatusOK {
				return fmt.Errorf("%s", answer.Status)
			}
			return nil
		})
	}
	return etcd
}

// measureNATS compares with a bucket of NATS, which is a stream that keeps the last message of each subject:
// three replicas, and every write fsynced on a majority before the answer. Any replica answers a GET, also
// one that is behind.
func measureNATS(b *bench) {
	members := b.startNATS()
	b.fillPeers(nats{}, b.numbered(), members...)
	put, get := b.ours(b.startFull(true))
	b.compare("three servers, three copies, fsynced", "NATS", nats{}, members, put, get)
}

// startNATS starts three servers with the bucket.
func (b *bench) startNATS() []server {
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
		if answer := lines.Text(); strings.HasPrefix(answer, "{") {
			if strings.Contains(answer, `"error"`) {
				return errors.New(answer)
			}
			return nil
		}
	}
	return fmt.Errorf("no answer: %w", lines.Err())
}

// measureRedis compares with three Redis servers that do not know each other, each with a third of the
// clients: one copy of each key, in memory; and then with one that fsyncs before it answers.
func measureRedis(b *bench) {
	start := func(args ...string) server {
		dir := harness.Dir(b, "redis")
		return b.startServer(func(port string) []string {
			return append([]string{"redis-server", "--bind", "127.0.0.1", "--port", port, "--dir", dir, "--save", ""}, args...)
		})
	}
	memory := []server{start(), start(), start()}
	for _, s := range memory {
		b.fillPeers(resp{}, b.numbered(), s)
	}
	nodes := b.startFull(false, "--replicas", "1")
	put, get := b.ours(nodes)
	sets, gets := b.compare("three servers, one copy, in memory", "Redis", resp{}, memory, put, get)
	b.compareTogether(sets, gets, nodes)

	disk := []server{start("--appendonly", "yes", "--appendfsync", "always", "--auto-aof-rewrite-percentage", "0")}
	b.fillPeers(resp{}, b.numbered(), disk...)
	node := harness.StartDurable(b, "alone", b.nodeFlags()...)
	b.fill(b.numbered(), servers(node)...)
	put, get = b.ours([]*harness.Node{node})
	sets, gets = b.compare("one server, one copy, fsynced", "Redis", resp{}, disk, put, get)
	b.compareTogether(sets, gets, []*harness.Node{node})
}

// compareTogether compares the same load of Redis, with pipelines, with ours, in batches: of any keys, and of
// keys of which the node that is asked is the primary. Clients of Redis Cluster, too, know the server of each
// key.
func (b *bench) compareTogether(sets, gets *line, nodes []*harness.Node) {
	b.Helper()
	put, get := b.ours(nodes)
	lines := []*line{b.togetherWith(sets, pipelined{resp{}}), b.togetherWith(gets, pipelined{resp{}})}
	lines = append(lines, b.togetherWith(put, batches{}, lines[0]), b.togetherWith(get, batches{}, lines[1]))
	if len(nodes) > 1 {
		for i, n := range nodes {
			keys := b.keysOf(n)
			put.load.Targets[i].Keys, get.load.Targets[i].Keys = keys, keys
		}
		put.name, get.name = "PUT at the primary", "GET at the primary"
		lines = append(lines, b.togetherWith(put, batches{}, lines[0]), b.togetherWith(get, batches{}, lines[1]))
	}
	b.report("the same, with pipelines and batches", lines...)
}

// compare prints the lines of others and ours, and the ratios of our rates to theirs. It returns the lines of
// the others.
func (b *bench) compare(title, name string, dialect loadgen.Protocol, theirs []server, put, get *line) (puts, gets *line) {
	b.Helper()
	with := func(what string, reads float64) *line {
		l := &line{name: name + " " + what, load: b.load(b.numbered(), reads, theirs...), servers: theirs}
		l.load.Protocol = dialect
		return l
	}
	puts, gets = with("put", 0), with("get", 1)
	put.against, get.against = []*line{puts}, []*line{gets}
	b.report(title, puts, put, gets, get)
	return puts, gets
}

// fillPeers puts all keys through all servers of another kind.
func (b *bench) fillPeers(dialect loadgen.Protocol, keys loadgen.Keys, into ...server) {
	b.Helper()
	l := b.load(keys, 0, into...)
	l.Protocol, l.Connections = dialect, 256
	b.must(l.Each(b.ctx, loadgen.Put, func(int) {}))
}
