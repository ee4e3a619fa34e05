package main

import (
	"strings"
	"testing"
)

func TestConfigShowsAndChangesTheSettings(t *testing.T) {
	n := serve(t, nil, "--name", "peer1", "--partitions", "8")
	awaitReady(t, n)
	n.at(t, "", "config").expect(t, "dht config", exitOK, "cluster     -\npartitions  8\nreplicas    3\nmissing     200\n")
	n.at(t, "", "config", "missing", "404").expect(t, "a new status", exitOK, "missing is 404\n")
	n.at(t, "", "config", "replicas", "5").expect(t, "more replicas than nodes", exitOK,
		"replicas is 5\nthe cluster has only 1 node, so each partition has 1 replica, not 5, until more nodes join\n")
	n.at(t, "", "config", "replicas").expect(t, "one value", exitOK, "5\n")
	const asJSON = "{\n  \"cluster\": \"\",\n  \"partitions\": 8,\n  \"replicas\": 5,\n  \"missing\": 404\n}\n"
	n.at(t, "", "config", "-o", "json").expect(t, "-o json", exitOK, asJSON)
	n.at(t, "", "config", "--json").expect(t, "--json", exitOK, asJSON)
	if got := n.at(t, "", "get", "none"); got.status != exitMissing {
		t.Errorf("a missing key: got %+v", got)
	}
	if got := n.at(t, "", "leave", "--cancel", "peer1"); got.status != exitError || !strings.Contains(got.stderr, "no leave is under way") {
		t.Errorf("a cancel without a leave: got %+v", got)
	}
}
