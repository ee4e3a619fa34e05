//go:build e2e

package limits_test

import (
	"flag"
	"fmt"
	"os"
	"regexp"
	"strconv"
	"testing"
	"time"

	"pipelinedht/tests/harness"
)

var (
	everyLoad  = flag.Bool("every-load", false, "run every load of TestNodeStaysWithinMemoryLimit, with and without TLS")
	loadLength = flag.Duration("load-length", 5*time.Second, "how long each load of TestNodeStaysWithinMemoryLimit lasts")
)

// load is a set of clients that press on the memory of one node, the target.
type load struct {
	name     string
	limitMiB int
	crowds   []crowd

	isMachine bool     // limitMiB is the size of the machine, and the process has no limit
	peers     int      // the number of other nodes
	peerEnv   []string // their environment
	// viaPeers makes the clients call the other nodes, for keys of which the target is the primary. The links to the
	// target then carry linkBytesPerSecond each.
	viaPeers    bool
	breaksLinks bool // those links break once under the load
	restarts    bool // the target is killed under the load, and started again

	// allowedPercent is the highest allowed peak, as a percentage of the limit. 0 means 100.
	allowedPercent int
	isRoutine      bool // the load runs without -every-load, with TLS
}

const (
	pageBytes = 60_000 // just below the size of a large value
	tinyBytes = 10
)

var largePeer = []string{"GOMEMLIMIT=4GiB", "GOMAXPROCS=8"}

var loads = []load{
	{name: "batches of pages at 1 GiB", limitMiB: 1024, crowds: []crowd{getBatches(2000, 20, pageBytes)}},
	{name: "batches of pages", limitMiB: 256, crowds: []crowd{getBatches(950, 20, pageBytes)}},
	{name: "batches of pages and a restart", limitMiB: 256, restarts: true, isRoutine: true, crowds: []crowd{getBatches(950, 20, pageBytes)}},
	{name: "batches of pages read slowly", limitMiB: 256, crowds: []crowd{slowly(getBatches(950, 20, pageBytes))}},
	{name: "batches of pages at one of three nodes", limitMiB: 256, peers: 2, crowds: []crowd{getBatches(950, 20, pageBytes)}},
	{name: "batches of pages and puts", limitMiB: 256, crowds: []crowd{mixedBatches(950, 20, pageBytes)}},
	{
		name: "batches of pages beside transactions", limitMiB: 256,
		crowds: []crowd{getBatches(200, 100, pageBytes), putTransactions(200, 4, tinyBytes)},
	},
	{name: "batches of tiny gets", limitMiB: 256, crowds: []crowd{getBatches(950, 1000, tinyBytes)}},
	{name: "batches of tiny puts", limitMiB: 256, isRoutine: true, crowds: []crowd{putBatches(950, 1000, tinyBytes)}},
	{name: "transactions of puts", limitMiB: 256, isRoutine: true, crowds: []crowd{putTransactions(950, 100, 500)}},
	{name: "transactions of puts and a hot key", limitMiB: 256, crowds: []crowd{hotTransactions(950, 100, 500)}},
	{name: "puts of pages", limitMiB: 256, crowds: []crowd{puts(950, pageBytes)}},
	{name: "puts of pages at one of three nodes", limitMiB: 256, peers: 2, crowds: []crowd{puts(950, pageBytes)}},
	{name: "puts of pages from Go", limitMiB: 256, crowds: []crowd{goPuts(1900, pageBytes)}},
	{name: "idle connections and uploads", limitMiB: 256, crowds: []crowd{idleAfterPut(950, pageBytes), puts(64, 1_000_000)}},

	{name: "batches from eleven nodes", limitMiB: 256, peers: 11, viaPeers: true, crowds: []crowd{getBatches(1100, 20, pageBytes)}},
	{name: "batches from eleven nodes and broken links", limitMiB: 256, peers: 11, viaPeers: true, breaksLinks: true, crowds: []crowd{getBatches(1100, 20, pageBytes)}},
	{name: "gets from eleven nodes", limitMiB: 256, peers: 11, viaPeers: true, crowds: []crowd{gets(5500, pageBytes)}},
	{name: "transactions from eleven nodes", limitMiB: 256, peers: 11, viaPeers: true, crowds: []crowd{getTransactions(1650, 16, pageBytes)}},
	{name: "locking transactions from eleven nodes", limitMiB: 256, peers: 11, viaPeers: true, crowds: []crowd{lockingTransactions(330, 8, pageBytes)}},
	{
		name: "batches from a large peer", limitMiB: 256, peers: 1, peerEnv: largePeer, viaPeers: true, isRoutine: true,
		crowds: []crowd{getBatches(800, 30, pageBytes)},
	},

	{name: "large values on a small machine", limitMiB: 480, isMachine: true, crowds: []crowd{puts(16, 16_000_000), gets(16, 16_000_000)}},
	{
		name: "an everyday mix at 1 GiB", limitMiB: 1024,
		crowds: []crowd{getBatches(2000, 20, pageBytes), idleAfterPut(1000, tinyBytes), watches(500), puts(8, 16_000_000)},
	},

	// The guarantee does not cover these. They must fit the room that docs/operations/sizing.md advises.
	{name: "every limit at 256 MiB", limitMiB: 256, allowedPercent: 200, crowds: everyLimit(1)},
	{name: "every limit at 1 GiB", limitMiB: 1024, allowedPercent: 150, crowds: everyLimit(4)},
}

// everyLimit returns clients that fill the limits on connections, multiplexed calls, long polls, watches, requests,
// transactions, listings and each budget of memory, for a node with quarters times 256 MiB.
func everyLimit(quarters int) []crowd {
	crowds := []crowd{
		longPolls(1365 * quarters), watches(256 * quarters),
		slowly(gets(6*quarters, 16_000_000)), puts(2*quarters, 16_000_000), goPuts(512*quarters, pageBytes),
		slowly(getBatches(250*quarters, 20, pageBytes)), putBatches(200*quarters, 1000, tinyBytes),
		putTransactions(200*quarters, 100, 500), slowly(listings(100 * quarters)),
	}
	for i := range crowds {
		crowds[i].mayFail = true
	}
	return crowds
}

// TestNodeStaysWithinMemoryLimit checks P24. Under each load, the node's peak of anonymous memory stays within its limit,
// calls keep succeeding, every answer is right, and the budgets are empty afterwards. To run every load:
//
//	go test -tags e2e -timeout 1h -v ./tests/e2e/limits -run StaysWithinMemoryLimit -every-load
func TestNodeStaysWithinMemoryLimit(t *testing.T) {
	for _, l := range loads {
		if *everyLoad {
			t.Run(l.name+"/plain", func(t *testing.T) { l.run(t, false) })
		}
		if *everyLoad || l.isRoutine {
			t.Run(l.name+"/TLS", func(t *testing.T) { l.run(t, true) })
		}
	}
}

func (l load) run(t *testing.T, withTLS bool) {
	s := startStage(t, l, withTLS)
	stop := s.startCrowds(l.crowds)
	peak := 0
	if l.restarts {
		time.Sleep(*loadLength / 2)
		peak = anonymousPeakMiB(t, s.target)
		s.target.Kill()
		s.target.Restart()
	}

	time.Sleep(*loadLength / 2)
	if l.breaksLinks {
		s.breakLinks()
	}
	s.awaitProgress()
	time.Sleep(*loadLength / 2)
	peak = max(peak, anonymousPeakMiB(t, s.target))
	stop()

	allowed := l.limitMiB * max(l.allowedPercent, 100) / 100
	t.Logf("the peak is %d MiB, or %d%% of the limit", peak, 100*peak/l.limitMiB)
	if peak > allowed && os.Getenv("DHTTEST_RACE") == "" { // the race detector multiplies it
		t.Errorf("the node took %d MiB, want at most %d", peak, allowed)
	}
	for _, n := range s.nodes {
		awaitEmptyBudgets(t, n)
	}
}

var filePagesLine = regexp.MustCompile(`RssFile:\s*(\d+) kB`)

// anonymousPeakMiB returns a node's highest resident size without the pages of its program file, which the kernel can
// drop instead of killing the node.
func anonymousPeakMiB(t *testing.T, n *harness.Node) int {
	t.Helper()
	status, _ := os.ReadFile(fmt.Sprintf("/proc/%d/status", n.PID()))
	found := filePagesLine.FindSubmatch(status)
	if found == nil {
		t.Fatalf("%s has exited", n.Name)
	}
	kiB, _ := strconv.Atoi(string(found[1]))
	return peakMiB(n.PID()) - kiB>>10
}

func awaitEmptyBudgets(t *testing.T, n *harness.Node) {
	t.Helper()
	for _, limit := range []string{"batch_line_bytes", "batch_value_bytes", "peer_reply_bytes", "large_value_bytes", "requests", "transactions"} {
		harness.Await(t, time.Minute, n.Name+" has released all "+limit, func() error {
			used, err := n.Metric(fmt.Sprintf("dht_limit_used{limit=%q}", limit))
			if err != nil {
				return harness.Permanent(err)
			}
			if used != 0 {
				return fmt.Errorf("%.0f are in use", used)
			}
			return nil
		})
	}
}
