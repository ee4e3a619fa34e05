package main

import (
	"encoding/json"
	"strings"
	"testing"

	"pipelinedht/cmd/dht/cli"
	"pipelinedht/cmd/dht/clitest"
)

func TestConfigShowsAndChangesSettings(t *testing.T) {
	n := dht.StartNode(t, nil, "--name", "peer1", "--partitions", "8")
	clitest.AwaitReady(t, n)
	n.Run(t, "", "config").Expect(t, "dht config", cli.ExitOK, "cluster     -\npartitions  8\nreplicas    3\nmissing     200\n")
	n.Run(t, "", "config", "missing", "404").Expect(t, "a new status", cli.ExitOK, "missing is 404\n")
	n.Run(t, "", "config", "replicas", "5").Expect(t, "more replicas than nodes", cli.ExitOK,
		"replicas is 5\nthe cluster has only 1 node, so each partition has 1 replica, not 5, until more nodes join\n")
	n.Run(t, "", "config", "replicas").Expect(t, "one value", cli.ExitOK, "5\n")
	n.Run(t, "", "config", "replace-after", "90m").Expect(t, "a longer downtime", cli.ExitOK,
		"replace-after is 1h30m\nit overrides the nodes' --replace-after until you run: dht config replace-after unset\n")
	n.Run(t, "", "config", "replace-after", "unset").Expect(t, "back to the flag", cli.ExitOK,
		"replace-after is unset\nthe nodes' --replace-after counts: peer1 has 5m\n")
	const asJSON = "{\n  \"cluster\": \"\",\n  \"partitions\": 8,\n  \"replicas\": 5,\n  \"missing\": 404\n}\n"
	n.Run(t, "", "config", "-o", "json").Expect(t, "-o json", cli.ExitOK, asJSON)
	n.Run(t, "", "config", "--json").Expect(t, "--json", cli.ExitOK, asJSON)
	if got := n.Run(t, "", "get", "none"); got.Status != cli.ExitNotFound {
		t.Errorf("a missing key: got %+v", got)
	}
	if got := n.Run(t, "", "leave", "--cancel", "peer1"); got.Status != cli.ExitError || !strings.Contains(got.Stderr, "no leave is under way at peer1") {
		t.Errorf("a cancel without a leave: got %+v", got)
	}
}

func TestStatusAsTextAndJSON(t *testing.T) {
	n := dht.StartNode(t, []string{"DHT_NAME=peer1", "DHT_PARTITIONS=8", "DHT_REPLICAS=2"})
	if ready := n.Run(t, "", "ready", "--wait"); ready.Status != cli.ExitOK {
		t.Fatalf("dht ready --wait: %+v", ready)
	}
	status := n.Run(t, "", "status")
	for _, word := range []string{"healthy: ", "1 node, 8 partitions with 1 replica each (2 with more nodes)", "peer1", n.Address, "up"} {
		if status.Status != cli.ExitOK || !strings.Contains(status.Stdout, word) {
			t.Errorf("dht status: exit status %d, no %q in\n%s", status.Status, word, status.Stdout)
		}
	}
	if place := n.Run(t, "", "where", "k"); !strings.Contains(place.Stdout, "primary peer1 ("+n.Address+"), followers none") {
		t.Errorf("dht where k: got %q", place.Stdout)
	}
	for _, args := range [][]string{{"where", "k", "-o", "json"}, {"status", "-o", "json"}} {
		if got := n.Run(t, "", args...); got.Status != cli.ExitOK || !json.Valid([]byte(got.Stdout)) {
			t.Errorf("%s: got %+v, want JSON", clitest.CommandLine(args), got)
		}
	}
	n.Run(t, "", "peers").Expect(t, "dht peers", cli.ExitOK, "peer1\n")
	n.Run(t, "", "peers", "-o", "json").Expect(t, "dht peers -o json", cli.ExitOK, "[\n  \"peer1\"\n]\n")
	n.Run(t, "", "leave").Expect(t, "dht leave, alone", cli.ExitOK, "")
}
