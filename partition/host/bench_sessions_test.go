//go:build bench

package host

import (
	"encoding/binary"
	"flag"
	"fmt"
	"math"
	"math/rand/v2"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"pipelinedht/partition"
)

var sessionsFlag = flag.Int("sessions", 1_000_000, "how many keys TestSessionsOnColdDisk measures with")

// TestSessionsOnColdDisk is the part of make bench-size for sessions. It runs in simulated time, so its rates are those
// that the disk allows, whatever the CPU.
func TestSessionsOnColdDisk(t *testing.T) {
	dir := t.TempDir()
	synctest.Test(t, func(t *testing.T) {
		set := sessionSet{sessions: *sessionsFlag, partitions: min(1+*sessionsFlag/19_000, 1024), ttl: 12 * time.Hour}
		n := startColdNode(t, set, vfs.Default, dir)
		defer n.close()
		fmt.Printf("%d sessions in %d partitions, with a block cache of %d MB\n", n.sessions, n.partitions, n.cacheBytes/1e6)
		fmt.Printf("%-36s%12s%12s%12s%10s\n", "", "keys/s", "/ disk's", "reads/key", "p99 ms")

		const length = time.Second
		warmUp := time.Duration(n.sessions) * 2 * time.Microsecond // fills the cache
		n.load(8, warmUp, n.getSession)
		n.load(64, length, n.getSession).print("GET")
		n.load(1, 5*length, n.getSession).print("GET, one client")
		n.load(1, length, n.listPages(partition.Listing{Limit: 1000})).print("listing")
		n.load(1, 3*length, n.listPages(partition.Listing{Sizes: true})).print("listing of sizes")
		n.load(64, length, n.renewSession).print("renewal")
		n.load(64, length, n.putNew(1, n.ttl)).print("PUT with a TTL")
		n.load(32, length, n.putNew(1, 0)).print("PUT")

		n.restartAfter(func() { markLargeValues(t, vfs.Default, dir) })
		n.load(32, 5*length, n.putNew(1, 0)).print("PUT after large values, first 5 s")
		n.load(32, length, n.putNew(1, 0)).print("PUT after large values")

		n.restartAfter(func() { time.Sleep(time.Until(n.firstExpiry) + 20*time.Minute) })
		fmt.Printf("a dead holder's lock passes %v late\n", n.lockLateness().Round(time.Millisecond))
		n.expiry(warmUp).print("expiry, 20 min behind; p99 of GETs")
		n.expiry(warmUp).print("the same, once the cache is full")
		n.load(4, warmUp/10, n.putNew(1000, n.ttl)).print("import with TTLs, meanwhile")
	})
}

func (r coldRate) print(name string) {
	keys := float64(r.keys)
	fmt.Printf("%-36s%12.0f%12.2f%12.2f%10.1f\n", name, keys/r.took.Seconds(), r.ofDisk(), float64(r.reads)/keys, 1000*r.p99.Seconds())
}

// liveKey returns a random session from the half that expires last.
func (n *coldNode) liveKey() []byte {
	for {
		i := rand.IntN(n.sessions)
		if n.expiresAt(i) > uint64(n.firstExpiry.Add(n.ttl/2).UnixMicro()) {
			return n.key(i)
		}
	}
}

func (n *coldNode) getSession() int {
	if _, found := n.get(1, string(n.liveKey())); !found {
		n.t.Error("a session has expired early")
	}
	return 1
}

func (n *coldNode) renewSession() int {
	n.write(1, partition.Op{Kind: partition.OpRenew, Key: n.liveKey(), TTL: n.ttl})
	return 1
}

// expiry measures the expirer, and the latency of one client's GETs meanwhile.
func (n *coldNode) expiry(length time.Duration) coldRate {
	before := n.entries()
	rate := n.load(1, length, n.getSession)
	rate.keys = n.entries() - before
	return rate
}

// markLargeValues leaves in a store what a million large values leave when they have come and gone.
func markLargeValues(t *testing.T, fs vfs.FS, dir string) {
	ingest(t, fs, dir, func(set func(key, value []byte)) {
		random := rand.New(rand.NewPCG(1, 1))
		for group := range uint32(1 << 20) {
			if random.Float64() > 1/math.E {
				set(binary.BigEndian.AppendUint32(storedKey(0, storedLargeGroup), group), nil)
			}
		}
	})
}
