package main

import (
	"context"
	"fmt"
	"io"
	"net"
	"slices"
	"sync/atomic"
	"time"

	"pipelinedht/tests/harness"
)

const catchUpPartitions = 4

// measureCatchUp counts the bytes that are sent to a returning replica and to a new one, while writes continue. It
// counts on the wire, so the figures include new writes, heartbeats and Raft.
func measureCatchUp(s *sizeBench) {
	nodes := s.startCluster(2, harness.Spec{}, catchUpPartitions)
	returning, toReturning := s.startBehindRelay("peer3")
	s.runDHT("", returning, "join", nodes[0].Address())
	nodes = append(nodes, returning)
	s.must(s.awaitSettled(nodes))

	d := newDataset("key-", catchUpPartitions*s.partitionData, byteSize(s.valueBytes))
	s.loadDataset(d, nodes...)
	t := s.startTraffic(d, nodes[0])

	s.printf("\n%-44s%9s%9s%9s  sent / needed\n", fmt.Sprintf("partitions of %v, %d writes/s", s.partitionData, s.writeRate+s.addRate), "s", "sent", "needed")
	// measure prints its row even if the replica never catches up, to show how much was sent in vain.
	measure := func(name string, received *atomic.Int64, trigger func(), needed func() byteSize) float64 {
		start := time.Now()
		received.Store(0)
		trigger()
		err := s.awaitSettled(nodes)
		took := time.Since(start)
		sent := byteSize(received.Load())
		need := needed()
		s.printf("%-44s%9.1f%9v%9v  %.2f\n", name, took.Seconds(), sent, need, sent.per(need))
		s.must(err)
		return sent.per(need)
	}

	s.must(returning.Stop())
	s.checkFailures("before the stop", t.takeStats())
	s.sleep(s.downtime)
	measure(fmt.Sprintf("back after %v; needs the changed keys", s.downtime), toReturning, returning.Restart, func() byteSize {
		p := t.takeStats()
		s.checkFailures("catch-up", p)
		return byteSize(len(p.written)) * d.recordBytes()
	})

	fresh, toFresh := s.startBehindRelay("peer4")
	nodes = append(nodes, fresh)
	if measure("new; needs its partitions", toFresh, func() { s.runDHT("", fresh, "join", nodes[0].Address()) }, func() (held byteSize) {
		ring, err := fresh.Ring()
		s.must(err)
		names := ring.Names()
		for number := range d.Count() {
			p := harness.PartitionOf(d.key(number), catchUpPartitions)
			if slices.ContainsFunc(ring.Table[p].Target, func(id string) bool { return names[id] == fresh.Name }) {
				held += d.recordBytes()
			}
		}
		return held
	}) < 0.9 {
		s.Errorf("the new node has more than was counted: transfers do not pass the relay")
	}
	s.checkFailures("join", t.takeStats())
}

// startBehindRelay starts a node that advertises a TCP relay. It also returns a counter of the bytes sent to the node.
func (s *sizeBench) startBehindRelay(name string) (*harness.Node, *atomic.Int64) {
	s.Helper()
	listener, err := net.Listen("tcp", fmt.Sprint("localhost:", harness.FreePort(s)))
	s.must(err)
	ctx, cancel := context.WithCancel(s.ctx)
	s.Cleanup(func() {
		cancel()
		listener.Close()
	})

	n := s.newNode(harness.Spec{Name: name, Advertise: listener.Addr().String()}, catchUpPartitions)
	n.Launch(harness.FreePort(s))

	address := n.Address()
	received := new(atomic.Int64)
	go func() {
		for from, err := listener.Accept(); err == nil; from, err = listener.Accept() {
			go relay(ctx, from, address, received)
		}
	}()

	n.AwaitReady()
	return n, received
}

// relay forwards a connection to address in both directions, until one side closes or ctx is done.
func relay(ctx context.Context, from net.Conn, address string, received *atomic.Int64) {
	defer from.Close()
	defer context.AfterFunc(ctx, func() { from.Close() })()
	to, err := net.Dial("tcp", address)
	if err != nil {
		return
	}
	defer to.Close()
	go func() {
		_, _ = io.Copy(from, to) // both sides see any error as the end of the connection
		from.Close()
	}()
	_, _ = io.Copy(io.MultiWriter(countingWriter{received}, to), from)
}
