package chaos

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"pipelinedht/partition/lincheck"
	"pipelinedht/tests/clients"
	"pipelinedht/tests/harness"
)

// returning returns an Executor that commits every transaction with the given comma-separated results.
func returning(values string) lincheck.Executor {
	return func(t *lincheck.Txn) {
		t.Status = lincheck.Committed
		for text := range strings.SplitSeq(values, ",") {
			t.Results = append(t.Results, lincheck.Value{Text: text})
		}
	}
}

// expectViolation fails the test unless a violation contains want. "" means that there must be none.
func expectViolation(t *testing.T, violations []string, want string) {
	t.Helper()
	if got := strings.Join(violations, "\n"); (got == "") != (want == "") || !strings.Contains(got, want) {
		t.Errorf("got the violations %q, want %q", got, want)
	}
}

func TestBankDetectsPartialAndLostTransfers(t *testing.T) {
	for balances, want := range map[string]string{
		"90,110,100,100,100,100,100,100":  "",
		"90,110,95,105,100,100,100,100":   "",
		"90,110,95,100,100,100,100,100":   "the bank has 795",
		"90,110,100,100,100,100,-1,201":   "no overdraft",
		"90,110,100,100,100,100,,200":     "no overdraft",
		"100,100,100,100,100,100,100,100": `account-0 ends with "100", want 90 to 90`,
		"90,110,90,110,100,100,100,100":   `account-2 ends with "90", want 95 to 100`,
		"90,110,100,100,99,101,100,100":   "account-4 ends",
	} {
		b := newBank()
		for i, c := range []struct {
			status lincheck.Status
			amount int64
		}{{lincheck.Committed, 10}, {lincheck.Unknown, 5}, {lincheck.Refused, 1}} {
			ops := []lincheck.Op{{Key: accounts[2*i], By: -c.amount}, {Key: accounts[2*i+1], By: c.amount}}
			b.Record(&lincheck.Txn{Status: c.status, Ops: ops})
		}
		b.checkFinal(returning(balances))
		violations, _ := b.check()
		expectViolation(t, violations, want)
	}
}

func TestBankDetectsAnInconsistentBackup(t *testing.T) {
	for want, change := range map[string]func([]harness.Record) []harness.Record{
		"": func(all []harness.Record) []harness.Record {
			return append(all, harness.Record{Key: "other", Value: "1"})
		},
		"a hidden key": func(all []harness.Record) []harness.Record { return append(all, harness.Record{Value: "an intent"}) },
		"the bank has 790": func(all []harness.Record) []harness.Record {
			return append(all[1:], harness.Record{Key: accounts[0], Value: "90"})
		},
	} {
		var records []harness.Record
		for _, key := range accounts {
			records = append(records, harness.Record{Key: key, Value: fmt.Sprint(clients.OpeningBalance)})
		}
		b := newBank()
		b.recordBackup(change(records), nil)
		expectViolation(t, b.violations, want)
	}
}

func TestCounterCheckerDetectsIdempotentRequestExecutedTwice(t *testing.T) {
	type response struct {
		request       int
		sum, repeated string
	}

	for _, c := range []struct {
		responses   []response
		final, want string
	}{
		{[]response{{0, "1", ""}, {1, "2", "true"}, {0, "1", "true"}}, "2", ""},
		{[]response{{0, "1", "true"}}, "2", ""},
		{[]response{{0, "1", ""}, {0, "2", "true"}}, "2", "a repeat of it"},
		{[]response{{0, "1", ""}, {0, "1", ""}}, "1", "two responses without DHT-Repeated"},
		{[]response{{0, "1", ""}, {1, "1", "true"}}, "1", "returned 1 to the requests"},
		{[]response{{0, "3", "true"}}, "2", `is "3" after 2 requests`},
		{[]response{{0, "1", ""}, {1, "2", "true"}}, "3", `ends with "3"`},
		{[]response{{0, "1", ""}, {1, "2", "true"}}, "1", `ends with "1"`},
		{[]response{{0, "1", ""}}, "1", "rejected"},
	} {
		counters := newIdempotentCounters()
		requests := []*increment{counters.begin("x", counterKeys[0]), counters.begin("y", counterKeys[0])}
		for _, r := range c.responses {
			counters.record(requests[r.request], harness.Response{Body: r.sum, Header: http.Header{"Dht-Repeated": {r.repeated}}})
		}

		counters.checkFinal(returning(c.final + ","))
		violations, _ := counters.check()
		expectViolation(t, violations, c.want)
	}
}

func TestCheckerDetectsLeakedInternalKeys(t *testing.T) {
	for leak, want := range map[string]string{"none": "", "values": "lists 1", "count": "counts 1", "watch": "a watch has shown 1"} {
		node := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			switch query := r.URL.Query(); {
			case query.Has("count") && leak == "count":
				fmt.Fprintln(w, 1)
			case query.Has("count"):
				fmt.Fprintln(w, 0)
			case query.Has(leak):
				fmt.Fprintln(w, `{"event":"put","partition":0,"key64":"/5xB","value":"v","etag":"1"}`)
			}
		}))
		client, h := harness.NewClient(node.Listener.Addr().String()), newWorkload(1).hidden
		h.probe(client)
		_ = h.mirror.Follow(t.Context(), client) // ends with the response
		node.Close()
		violations, _ := h.check()
		expectViolation(t, violations, want)
	}
	s := &faultState{history: lincheck.NewHistory()}
	if err := s.checkComplete(&reader{kind: "backup"}, 0, nil, []harness.Record{{Value: "v", ETag: "1"}}); err == nil {
		t.Error("a backup with a hidden key passes")
	}
}
