package main

import (
	"cmp"
	"encoding/json"
	"os"
	"slices"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"

	"pipelinedht/cmd/dht/loadgen"
	"pipelinedht/tests/harness"
)

const accountPrefix = "account-"

var (
	manyAccounts = loadgen.Numbered(accountPrefix, 10_000)
	hotAccounts  = loadgen.Numbered(accountPrefix, 10)
)

// measureTransactions measures idempotent writes and transfers between accounts, with three fsynced replicas. The part
// peers has the comparison with etcd.
func measureTransactions(b *bench) {
	nodes := b.startPreloaded(true)
	put, _ := b.putGetRows(nodes)
	keyed := &row{name: "PUT with Idempotency-Key", load: put.load, servers: put.servers, baselines: []*row{put}}
	keyed.load.Protocol = keyedProtocol{}
	b.report("three replicas, fsynced", put, keyed, b.transferRow("transfer, 10,000 accounts", atomicTransfer, manyAccounts, put.servers, put))
	b.reportHotAccounts(nodes)
	b.reportFailoverUnderTransfers(nodes)
	b.checkBalance(nodes[0])
}

// transferRow returns a row of transfers through all servers.
func (b *bench) transferRow(
	name string, requests func(buf, from, to []byte, nonce uint64) ([]byte, int), accounts loadgen.Keys, all []server, baselines ...*row,
) *row {
	r := &row{name: name, load: b.load(accounts, 0, all...), servers: all, baselines: baselines}
	r.load.Protocol = transferProtocol{accounts: accounts, requests: requests}
	return r
}

// reportHotAccounts shows whether a client starves when all compete for a few keys.
func (b *bench) reportHotAccounts(nodes []*harness.Node) {
	var clients []*transferCodec
	r := b.transferRow("", atomicTransfer, hotAccounts, servers(nodes...))
	r.load.Protocol = transferProtocol{accounts: hotAccounts, requests: atomicTransfer, codecs: &clients}
	s := b.runRound(r, b.roundTime*time.Duration(b.rounds))
	byDone := func(x, y *transferCodec) int { return cmp.Compare(x.done, y.done) }
	b.printf("\n%d clients on ten accounts: %.0f transfers/s, %d failed; each client made %d to %d; p50 %.0f ms, slowest %.0f ms\n",
		len(clients), rate(s), s.Failures(), slices.MinFunc(clients, byDone).done, slices.MaxFunc(clients, byDone).done,
		latency(0.5)(s), latency(1)(s))
}

// reportFailoverUnderTransfers kills a node that coordinates transfers and holds their locks, and reports the longest that
// a transfer through the other two has taken.
func (b *bench) reportFailoverUnderTransfers(nodes []*harness.Node) {
	for i := range b.failovers {
		harness.AwaitSettled(b, nodes)
		victim := nodes[i%len(nodes)]
		doomed := b.transferRow("", atomicTransfer, manyAccounts, servers(victim)).load
		doomed.Connections = max(b.connections/3, 1)
		var others errgroup.Group
		others.Go(func() error { _, err := doomed.Run(b.ctx, 2*b.roundTime); return err })
		others.Go(func() error { time.Sleep(b.roundTime); victim.Kill(); return nil })
		const afterKill = 4 * time.Second
		s := b.runRound(b.transferRow("", atomicTransfer, manyAccounts, servers(harness.Without(nodes, victim)...)), b.roundTime+afterKill)
		b.must(others.Wait())
		b.printf("kill -9 under transfers: the slowest took %.2f s, %d of %d failed\n", latency(1)(s)/1000, s.Failures(), s.Done()+s.Failures())
		victim.Restart()
	}
}

// checkBalance fails unless the accounts add up to 0.
func (b *bench) checkBalance(n *harness.Node) {
	resp, err := n.Do("GET", "/db?values&prefix="+accountPrefix, nil)
	b.must(err)
	sum := 0
	for line := range strings.Lines(resp.Body) {
		var account struct {
			Balance int `json:"value,string"`
		}
		b.must(json.Unmarshal([]byte(line), &account))
		sum += account.Balance
	}
	if sum != 0 || resp.Body == "" {
		b.Fatalf("the accounts add up to %d", sum)
	}
}

// measureReceipts writes with idempotency keys at full rate, for longer than their receipts are kept. Memory and disk
// should then stay level.
func measureReceipts(b *bench) {
	const memoryLimit, samples = "GOMEMLIMIT=256MiB", 30
	var nodes []*harness.Node
	for i := range 3 {
		spec := harness.Spec{Name: "peer" + strconv.Itoa(i+1), Durable: true, Env: []string{memoryLimit}, Args: b.nodeFlags()}
		nodes = append(nodes, harness.StartSpec(b, spec))
	}
	harness.AwaitSettled(b, harness.JoinAll(b, nodes))

	b.preload(b.numberedKeys(), servers(nodes...)...)
	keyed, _ := b.putGetRows(nodes)
	keyed.load.Protocol = keyedProtocol{}

	b.printf("\nPUTs with Idempotency-Key, three replicas, fsynced, %s; sizes are of one node\n", memoryLimit)
	b.printf("%9s%12s%9s%9s%9s%9s%12s%12s\n", "after s", "requests/s", "p99 ms", "failed", "memory", "disk", "nodes' µs", "client's µs")

	// The client's work for a request never changes, so its CPU time shows when the machine itself has slowed down.
	client := []server{{pid: os.Getpid()}}
	var rates []float64
	for i := range samples {
		interval := b.receiptTime / samples
		before := b.cpuTime(client)
		s := b.runRound(keyed, interval)
		s.clientCPU = b.cpuTime(client) - before
		rates = append(rates, rate(s))

		files, _ := b.diskInUse(nodes[0].DataDir)
		b.printf("%9.0f%12.0f%9.1f%9d%9v%9v%12.0f%12.0f\n", interval.Seconds()*float64(i+1), rate(s), latency(0.99)(s), s.Failures(),
			byteSize(b.residentBytes(servers(nodes[0]))), files, cpuPerOp(s), clientCPUPerOp(s))
	}

	slices.Sort(rates)
	b.printf("the worst row has %.2f of the median rate\n", rates[0]/rates[samples/2])
}
