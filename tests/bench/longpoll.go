package main

import (
	"bufio"
	"fmt"
	"io"
	"net"
	"net/http"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"pipelinedht/cmd/dht/loadgen"
	"pipelinedht/tests/harness"
)

// measureLongPoll prints the cost of many long polls on one key, and how soon a write has woken them all.
func measureLongPoll(b *bench) {
	nodes := harness.Cluster(b, 3, b.nodeFlags()...)
	harness.AwaitSettled(b, nodes)

	var readers []*bufio.Reader
	var clients []net.Conn
	for i := range b.waiters {
		c, err := net.Dial("tcp", nodes[i%3].Address())
		b.must(err)
		defer c.Close()
		clients = append(clients, c)
		readers = append(readers, bufio.NewReaderSize(c, 512))
	}

	send := func(path, header string) {
		for _, c := range clients {
			_, err := fmt.Fprintf(c, "GET %s HTTP/1.1\r\nHost: x\r\n%s\r\n", path, header)
			b.must(err)
		}
	}
	receive := func() {
		for _, r := range readers {
			resp, err := http.ReadResponse(r, nil)
			b.must(err)
			_, err = io.Copy(io.Discard, resp.Body)
			b.must(err)
		}
	}

	usage := func() (cpu float64, memory int64) {
		<-time.After(b.idleTime / 2)
		before := b.cpuTime(servers(nodes...))
		<-time.After(b.idleTime)
		return 100 * (b.cpuTime(servers(nodes...)) - before).Seconds() / b.idleTime.Seconds(), b.residentBytes(servers(nodes...))
	}

	send("/healthz", "")
	receive()
	idleCPU, idleMemory := usage()

	send("/db/awaited", "Prefer: wait=3600\r\n")
	cpu, memory := usage()

	start := time.Now()
	b.must(nodes[0].Put("awaited", "value"))
	receive()

	b.printf("\n%d clients of three nodes, all connected; CPU of all nodes together, for %v\n", b.waiters, b.idleTime)
	b.printf("%-24s %8.2f %% of a core\n", "connected only", idleCPU)
	b.printf("%-24s %8.2f %% of a core %6.1f KB more for each\n", "waiting for one key", cpu, float64(memory-idleMemory)/1e3/float64(b.waiters))
	b.printf("%-24s %8.0f ms\n", "until all have the value", float64(time.Since(start).Milliseconds()))
	b.measureLockHandoff(nodes)
}

// measureLockHandoff prints the delay from the expiry of a lock until a waiting client has acquired it.
func (b *bench) measureLockHandoff(nodes []*harness.Node) {
	b.Helper()
	const ttl, locks = 2 * time.Second, 300
	var delays loadgen.Histogram
	var mu sync.Mutex
	group, _ := errgroup.WithContext(b.ctx)

	for i := range locks {
		acquire := func(at *harness.Node, wait string) error {
			_, err := at.Do("PUT", fmt.Sprint("/db/lock-", i), []byte("mine"), "If-None-Match", "*", "DHT-TTL", ttl.String(), "Prefer", wait)
			return err
		}
		group.Go(func() error {
			if err := acquire(nodes[i%3], "wait=0"); err != nil {
				return err
			}

			acquired := time.Now()
			err := acquire(nodes[(i+1)%3], "wait=10")
			mu.Lock()
			defer mu.Unlock()
			delays.Add(time.Since(acquired) - ttl)
			return err
		})
		time.Sleep(ttl / locks) // stagger the expiries
	}
	b.must(group.Wait())

	b.printf("%-24s %8.0f ms, 99 %% within %.0f ms\n", "from the expiry of a lock to its next owner",
		delays.Quantile(0.50).Seconds()*1000, delays.Quantile(0.99).Seconds()*1000)
}
