//go:build rehearsal && linux

package rehearsal

import (
	"flag"
	"fmt"
	"log"
	"strings"
	"testing"
	"time"

	"pipelinedht/tests/harness"
)

var (
	length = flag.Duration("rehearsal.time", time.Hour, "how long the applications run: 5m or more")
	from   = flag.String("rehearsal.from", "last", `the commit that the cluster starts with; "last" for the last release, or empty for the working tree`)
	isShop = flag.Bool("shop", false, "run the application in Go instead of the test")
)

const catalogItems = 10_000

func TestMain(m *testing.M) {
	flag.Parse()
	if !*isShop {
		harness.Main(m)
	} else if err := runShop(); err != nil {
		log.Fatal(err)
	}
}

type rehearsal struct{ *ledger }

// step is one phase of the rehearsal. After do returns, the test waits out the rest of the step's time, so that delayed
// alerts can fire.
type step struct {
	name    string
	minutes time.Duration // the step's length in minutes, in a one-hour run
	do      func()
	crashes bool
	alerts  []string // the alerts that must fire
}

func TestRehearsal(t *testing.T) {
	harness.Need(t, "ip", "nsenter", "openssl", "curl", "useradd", "prometheus", "rclone", "python3", "node")
	harness.NeedPermission(t, "create machines", "unshare", "--net", "--mount", "ip", "tuntap", "add", "eth0", "mode", "tun")
	if *length < 5*time.Minute {
		t.Fatalf("-rehearsal.time is %v, want 5m or more", *length)
	}
	if *from == "last" {
		releases := harness.Releases(t)
		*from = releases[len(releases)-1]
	}
	s := newSite(t)
	for range 5 {
		s.addNode(*from)
	}
	s.awaitHealthy()
	s.monitor()
	r := rehearsal{newLedger(s)}
	r.checkDelay()
	r.loadCatalog(catalogItems, 1)
	r.startShops()

	since := time.Now()
	for _, next := range []step{
		{name: "before the upgrade", minutes: 3, do: func() {}},
		{name: "rolling upgrade", minutes: 9, do: r.upgrade},
		{name: "first backup", minutes: 3, do: r.startBackup},
		{name: "loss of a zone", minutes: 18, do: r.loseZone, crashes: true,
			alerts: []string{"DHTNodeDown 10.0.0.1:9876", "DHTNodeDown 10.0.0.4:9876"}},
		{name: "replaced disk", minutes: 9, do: r.replaceDisk, crashes: true},
		{name: "drill", minutes: 6, do: r.drill},
		{name: "join", minutes: 6, do: r.join},
		{name: "wrong delete", minutes: 6, do: r.deleteAndUndo},
	} {
		r.runStep(next, since)
		since = time.Now()
	}
	r.stopShops()
	r.verifyData()

	r.destroyReplicas()
	r.verifyData()
	r.checkServices()
}

func (r rehearsal) runStep(s step, begun time.Time) {
	r.t.Logf("%s %s", begun.Format(time.TimeOnly), s.name)
	s.do()
	time.Sleep(time.Until(begun.Add(*length * s.minutes / 60)))
	r.awaitHealthy()
	r.checkAlerts(begun, s.alerts)
	done, unknown := r.readShopLogs(s.crashes)
	for _, shop := range r.shops {
		for _, task := range []string{"session", "lock", "transfer", "order"} {
			if done[shop.name+" "+task] == 0 {
				r.t.Errorf("the shop in %s has done no %s", shop.name, task)
			}
		}
	}
	r.t.Logf("%d unknown outcomes; done: %v", unknown, done)
}

func (r rehearsal) checkDelay() {
	near, far := r.roundTrip(r.nodes[2]), r.roundTrip(r.nodes[0])
	r.t.Logf("a round trip takes %v in a zone, and %v between zones", near, far)
	if near >= 2*zoneDelay || far < 2*zoneDelay {
		r.t.Errorf("want %v or more only between zones", 2*zoneDelay)
	}
}

// withVerify runs dht verify while change runs. Running it throughout would cost more than the rest of the rehearsal.
func (r rehearsal) withVerify(change func()) {
	r.t.Helper()
	const margin = 3 * time.Second
	r.operator.write("verify.sh", r.operatorScript("exec dht verify --time 1h"))
	verify := r.operator.start("verify", "bash verify.sh")
	time.Sleep(margin)
	change()
	time.Sleep(margin)
	harness.Must(r.t, verify.interrupt())
	if err := verify.wait(); err != nil {
		r.t.Errorf("dht verify: %v", err)
	}
	r.t.Log(strings.TrimSpace(r.operator.log("verify")))
}

// upgrade follows docs/operations/upgrade.md.
func (r rehearsal) upgrade() {
	token := "DHT_TOKEN=" + r.operator.run("cat admin.token")
	r.withVerify(func() {
		for _, n := range r.nodes {
			r.install(n, "", true)
			if _, err := n.try("dht ready --wait && dht status", token); err != nil {
				r.t.Error(err)
			}
		}
	})
}

// loseZone simulates a power failure in the first zone, long enough for its replicas to be rebuilt elsewhere. That zone
// contains the first node in the clients' address list, which they are using again after the upgrade.
func (r rehearsal) loseZone() {
	lost := []*machine{r.nodes[0], r.nodes[3]}
	returns := time.Now().Add(scaled(11 * time.Minute))
	r.withVerify(func() {
		r.network.cutOff(zones[0]) // before the kill, so that no peer sees its connections close
		for _, n := range lost {
			n.run("systemctl kill --signal=KILL dht")
		}
		time.Sleep(10 * time.Second)
	})
	time.Sleep(time.Until(returns))
	r.await("the zone's replicas are rebuilt", func() error {
		whole, err := r.query("max(dht_partitions_lacking_copies) == 0")
		if err == nil && len(whole) == 0 {
			return fmt.Errorf("dht_partitions_lacking_copies is not 0")
		}
		return err
	})
	r.awaitRestorePoint()
	r.withVerify(func() {
		r.network.cutOff("")
		for _, n := range lost {
			n.run("systemctl start --no-block dht")
		}
		r.awaitHealthy()
	})
}

// replaceDisk wipes the data of the second node, a founding member to which the clients have failed over.
func (r rehearsal) replaceDisk() {
	r.withVerify(func() {
		r.nodes[1].run("systemctl kill --signal=KILL dht; rm -r /var/lib/dht; systemctl start dht")
		r.awaitHealthy()
	})
}

func (r rehearsal) join() {
	r.withVerify(func() {
		r.addNode("")
		r.awaitHealthy()
	})
	r.monitor()
}

// deleteAndUndo deletes the catalog by mistake and restores it. The restore needs an incremental backup for the right
// values, and must skip a later restore point that includes the deletion.
func (r rehearsal) deleteAndUndo() {
	r.loadCatalog(catalogItems/10, 2)
	r.awaitRestorePoint()
	before := time.Now().UTC().Format(time.RFC3339Nano)
	r.withVerify(func() {
		left := r.operator.run(r.operatorScript("dht del -r --yes shop/catalog/; dht put shop/catalog/stray 1; dht keys shop/catalog/"))
		if left != "shop/catalog/stray" {
			r.t.Errorf("after the delete the catalog has %.200q", left)
		}
	})
	r.awaitRestorePoint()
	r.withVerify(func() { r.operator.run(r.operatorScript(r.recipe("dht restore")), "BEFORE="+before) })
}

// checkServices fails the test if a service has exited or a backup is corrupt. Nothing restarts services here, so an
// earlier exit is still visible.
func (r rehearsal) checkServices() {
	for _, n := range r.nodes {
		n.run("systemctl is-active dht")
		if log := n.log("dht"); strings.Contains(log, "panic: ") || strings.Contains(log, "fatal error: ") {
			r.t.Errorf("the log of %s shows a crash", n.name)
		}
	}
	r.nodes[2].run("systemctl is-active dht-backup")
	r.t.Log(r.operator.run("dht restore --check " + repository))
	r.t.Log(r.operator.run(r.operatorScript("dht status")))
}
