package main

import (
	"bufio"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"strings"
	"time"

	"pipelinedht/tests/harness"
)

const natsBucket = "bench"

// startNATS starts three servers and creates a bucket with three replicas. A quorum fsyncs each write before the
// response, and any replica serves reads. If ca is not nil, the servers also offer TLS with the certificate named
// "node".
func (b *bench) startNATS(ca *harness.CA) []server {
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

// createBucket creates the key-value bucket using the NATS wire protocol directly.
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
