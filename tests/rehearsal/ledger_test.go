//go:build rehearsal && linux

package rehearsal

import (
	"encoding/hex"
	"fmt"
	"maps"
	"os"
	"slices"
	"strconv"
	"strings"

	"pipelinedht/httpapi/record"
	"pipelinedht/tests/harness"
)

// ledger runs the sample applications (shops), and tracks the data that the cluster must hold.
type ledger struct {
	*site
	shops []*job
	read  map[*job]int      // how many bytes of each shop's log have been processed
	want  map[string]string // acknowledged values, by key
	locks int               // completed lock tasks; each increments shop/till
}

func newLedger(s *site) *ledger {
	l := &ledger{site: s, read: make(map[*job]int), want: make(map[string]string)}
	start := map[string]string{"shop/till": "0 0"}
	for i := range accounts {
		start[account(i)] = strconv.Itoa(total / accounts)
	}
	l.load(start)
	return l
}

// load writes keys with dht import.
func (l *ledger) load(pairs map[string]string) {
	var lines strings.Builder
	for key, value := range pairs {
		fmt.Fprintf(&lines, "{\"key\":%q,\"value\":%q}\n", key, value)
	}
	l.operator.write("load.jsonl", lines.String())
	l.operator.run(l.operatorScript("dht import load.jsonl"))
	maps.Copy(l.want, pairs)
}

// loadCatalog writes the given number of catalog items, with random values seeded by edition.
func (l *ledger) loadCatalog(items int, edition uint64) {
	random, pairs := harness.Rand(edition, 0), make(map[string]string)
	for i := range items {
		pairs[fmt.Sprint("shop/catalog/", i)] = hex.EncodeToString(harness.RandomBytes(random, 250))
	}
	l.load(pairs)
}

func (l *ledger) startShops() {
	self, err := os.Executable()
	harness.Must(l.t, err)
	testdata := harness.Path(l.t, "tests/rehearsal/testdata")
	env := []string{"DHT_ADDR=" + strings.TrimPrefix(l.nodeList(), "NODES="), "DHT_TOKEN=" + l.operator.run("cat shop.token"),
		"DHT_CA=ca.crt", "NODE_EXTRA_CA_CERTS=ca.crt", "PYTHONPATH=" + harness.Path(l.t, "httpapi/client/python")}
	l.shops = []*job{
		l.operator.start("python", fmt.Sprintf("python3 -B %q", testdata+"/shop.py"), env...),
		l.operator.start("javascript", fmt.Sprintf("node %q", testdata+"/shop.mjs"), env...),
		l.operator.start("go", fmt.Sprintf("%q -shop", self), env...),
	}
}

// readShopLogs processes the shops' new output, and returns the number of completions per task and the number of
// unknown outcomes. Any error fails the test, with one exception: after a crash, an unconditional put may have an
// unknown outcome.
func (l *ledger) readShopLogs(afterCrash bool) (done map[string]int, unknown int) {
	l.t.Helper()
	done = make(map[string]int)
	for _, shop := range l.shops {
		log := l.operator.log(shop.name)
		end := strings.LastIndexByte(log, '\n') + 1

		var errors []string
		for line := range strings.Lines(log[l.read[shop]:end]) {
			kind, rest, _ := strings.Cut(strings.TrimSpace(line), " ")
			subject, value, _ := strings.Cut(rest, " ")
			switch {
			case kind == "wrote":
				l.want[subject] = value
			case kind == "done":
				done[shop.name+" "+subject]++
			case kind == "unknown" && subject == "session" && afterCrash:
				unknown++
			default:
				errors = append(errors, line)
			}
		}

		l.read[shop] = end
		l.locks += done[shop.name+" lock"]
		if len(errors) > 0 {
			l.t.Errorf("the shop in %s has %d errors:\n%.3000s", shop.name, len(errors), strings.Join(errors, ""))
		}
	}
	return done, unknown
}

func (l *ledger) stopShops() {
	for _, shop := range l.shops {
		if err := shop.interrupt(); err != nil {
			l.t.Error(err)
		}
	}
	for _, shop := range l.shops {
		if err := shop.wait(); err != nil {
			l.t.Errorf("the shop in %s: %v", shop.name, err)
		}
	}
	l.readShopLogs(false)
}

// verifyData compares the cluster's keys with the ledger, after the shops have stopped. A duplicated or partly applied
// transfer shows up as a wrong balance.
func (l *ledger) verifyData() {
	got := make(map[string]string)
	for line := range strings.Lines(l.operator.run(l.operatorScript("dht export shop/"))) {
		r, err := record.Parse([]byte(strings.TrimSpace(line)))
		harness.Must(l.t, err)
		if !strings.HasPrefix(r.Key, "shop/sessions/") {
			got[r.Key] = string(r.Value)
		}
	}
	got["shop/till"], _, _ = strings.Cut(got["shop/till"], " ") // without the fencing token
	l.want["shop/till"] = strconv.Itoa(l.locks)
	l.applyTransfers()

	var wrong []string
	for key, want := range l.want {
		if got[key] != want {
			wrong = append(wrong, fmt.Sprintf("%s: got %.40q, want %.40q", key, got[key], want))
		}
		delete(got, key)
	}
	if len(wrong) > 0 {
		slices.Sort(wrong)
		l.t.Errorf("%d keys are missing or wrong:\n%.2000s", len(wrong), strings.Join(wrong, "\n"))
	}
	if len(got) > 0 {
		l.t.Errorf("%d keys should not exist: %.2000s", len(got), strings.Join(slices.Sorted(maps.Keys(got)), " "))
	}
	l.t.Logf("compared %d acknowledged keys", len(l.want))
}

func (l *ledger) applyTransfers() {
	changes := make(map[string]int)
	for key, entry := range l.want {
		if strings.HasPrefix(key, "shop/transfers/") {
			var source, target string
			var amount int
			_, err := fmt.Sscan(entry, &source, &target, &amount)
			harness.Must(l.t, err)
			changes[source] -= amount
			changes[target] += amount
		}
	}
	for key, change := range changes {
		l.want[key] = strconv.Itoa(total/accounts + change)
	}
}
