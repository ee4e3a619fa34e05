//go:build e2e

package cluster_test

import (
	"fmt"
	"io"
	"net"
	"strings"
	"testing"

	"pipelinedht/tests/harness"
)

// startWithKeys starts nodes, each with keys of its own, and returns all pairs.
func startWithKeys(t *testing.T, count int) ([]*harness.Node, harness.Pairs) {
	t.Helper()
	nodes := harness.StartAll(t, count)
	all := make(harness.Pairs)
	for _, n := range nodes {
		mine := harness.NumberedPairs("key-of-"+n.Name, 50)
		harness.Load(t, mine, n)
		all = all.Union(mine)
	}
	return nodes, all
}

func TestJoinResolvesConflictsByLastWrite(t *testing.T) {
	t.Parallel()
	nodes := harness.StartAll(t, 2)
	must(t, nodes[0].Put("later at the cluster", "old"))
	must(t, nodes[1].Put("later at the cluster", "old"))
	must(t, nodes[0].Put("later at the cluster", "new"))
	must(t, nodes[0].Put("later at the joiner", "old"))
	must(t, nodes[1].Put("later at the joiner", "new"))
	resp, err := nodes[1].JoinBody(nodes[0].Contact())
	must(t, err)
	harness.Verify(t, harness.Pairs{"later at the cluster": "new", "later at the joiner": "new"}, nodes...)
	lost := ""
	for name, values := range resp.Header {
		if strings.HasPrefix(name, "Dht-") && values[0] == "1" {
			lost = name
		}
	}
	if lost == "" {
		t.Errorf("response to the join: no DHT- header with the number of keys that lost, 1: %v", resp.Header)
	}
}

func TestJoinAcceptsContactListsAndFlag(t *testing.T) {
	t.Parallel()
	nodes, all := startWithKeys(t, 4)
	// Unusable contacts are skipped, and every separator is accepted.
	for i, separator := range []string{"\r\n", ",", " "} {
		joiner := nodes[i+1]
		contacts := []string{"dead:" + harness.DeadAddress(t), joiner.Contact(), nodes[0].Contact(), ""}
		_, err := joiner.JoinBody(strings.Join(contacts, separator))
		must(t, err)
	}
	nodes = append(nodes, harness.Start(t, "peer5", "--join", nodes[0].Address()))
	before := harness.CheckCluster(t, all, nodes...)

	// Joining one's own cluster again is a no-op.
	must(t, nodes[2].Join(nodes[0].Contact()))
	_, err := nodes[0].Do("PUT", "/dht/join", []byte(nodes[2].Contact()+"\n"))
	must(t, err)
	if after := harness.AwaitSettled(t, nodes); before.Version != after.Version {
		t.Errorf("ring version: got %d, want %d as before", after.Version, before.Version)
	}
}

func TestJoinThatFailsChangesNothing(t *testing.T) {
	t.Parallel()
	nodes := harness.Cluster(t, 2)
	alone := harness.Start(t, "peer1")
	pairs, mine := harness.NumberedPairs("key", 100), harness.NumberedPairs("mine", 100)
	harness.Load(t, pairs, nodes...)
	harness.Load(t, mine, alone)
	before := harness.AwaitSettled(t, nodes)
	refused := func(what string, n *harness.Node, contact string, status ...int) {
		t.Helper()
		resp, err := n.JoinBody(contact)
		harness.ExpectRejection(t, "join "+what, resp, err, status...)
	}
	for _, n := range []*harness.Node{alone, nodes[1]} {
		refused("to nobody", n, "dead:"+harness.DeadAddress(t), 400, 502, 503, 504)
	}
	refused("to a name that no resolver knows", alone, "dead:no.such.host.invalid:9876", 400, 502, 503, 504)
	refused("to itself", alone, alone.Contact(), 400, 409)
	refused("under a taken name", alone, nodes[1].Contact(), 409)
	refused("of a member under a taken name", nodes[0], alone.Contact(), 409)
	if after := harness.CheckCluster(t, pairs, nodes...); before.Cluster != after.Cluster {
		t.Errorf("cluster: got %s, want %s as before", after.Cluster, before.Cluster)
	}
	harness.CheckCluster(t, mine, alone)
	must(t, alone.Put("still", "writable"))
}

// TestJoinUsesAdvertisedAddress puts each node behind a forwarded port.
func TestJoinUsesAdvertisedAddress(t *testing.T) {
	t.Parallel()
	var nodes []*harness.Node
	for _, name := range []string{"peer1", "peer2"} {
		address := fmt.Sprintf("127.0.0.1:%d", harness.FreePort(t))
		n := harness.StartSpec(t, harness.Spec{Name: name, Advertise: address})
		forwardPort(t, address, n.Address())
		nodes = append(nodes, n)
	}
	must(t, nodes[1].Join(nodes[0].Contact()))
	pairs := harness.NumberedPairs("key", 50)
	harness.Load(t, pairs, nodes...)
	for _, p := range harness.CheckCluster(t, pairs, nodes...).Peers {
		if p.Address == nodes[0].Address() || p.Address == nodes[1].Address() {
			t.Errorf("%s in the map: got the address %s, want the one that it advertises", p.Name, p.Address)
		}
	}
}

// forwardPort forwards TCP connections from one address to another until the test ends.
func forwardPort(t *testing.T, from, to string) {
	t.Helper()
	ln, err := net.Listen("tcp", from)
	must(t, err)
	t.Cleanup(func() { ln.Close() })
	go func() {
		for {
			in, err := ln.Accept()
			if err != nil {
				return
			}
			go func() {
				defer in.Close()
				out, err := net.Dial("tcp", to)
				if err != nil {
					return
				}
				defer out.Close()
				go func() { _, _ = io.Copy(out, in) }()
				_, _ = io.Copy(in, out)
			}()
		}
	}()
}

// TestJoinReportsDuplicateNodeName has two machines with the same host name, as clones of one image have. While
// the first is down, the second takes its place.
func TestJoinReportsDuplicateNodeName(t *testing.T) {
	t.Parallel()
	nodes := harness.DurableCluster(t, 3, "--partitions", "8")
	harness.AwaitSettled(t, nodes)
	same := harness.NewNode(t, harness.Spec{Name: nodes[2].Name})
	same.Launch(harness.FreePort(t), "--join", nodes[0].Address())
	harness.AwaitUnready(t, same, "start this node under another --name")
	nodes[2].Kill()
	same.AwaitReady()
	nodes[2].Launch(nodes[2].Port)
	harness.AwaitUnready(t, nodes[2], "by another node with its name")
}
