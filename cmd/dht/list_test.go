package main

import (
	"encoding/json"
	"strings"
	"testing"
)

func TestListAndCountByPrefixAsTextAndJSON(t *testing.T) {
	n := startNode(t, nil, "--name", "peer1")
	for key, value := range map[string]string{"a/1": "one\n", "a/2": "", "b": "%"} {
		n.run(t, value, "put", key).expect(t, "put", exitOK, "")
	}
	n.run(t, "", "get", "-r", "a/").expect(t, "get -r", exitOK, "a/1\tone%0A\na/2\t\n")
	n.run(t, "", "get", "-r", "", "--encoded").expect(t, "get -r of all", exitOK, "a/1\tone%0A\na/2\t\nb\t%25\n")
	n.run(t, "", "get", "-r", "nobody").expect(t, "get -r of nothing", exitOK, "")
	n.run(t, "", "count").expect(t, "count", exitOK, "3\n")
	n.run(t, "", "count", "%61/", "--encoded").expect(t, "count of a prefix", exitOK, "2\n")
	n.run(t, "", "count", "nobody").expect(t, "count of nothing", exitOK, "0\n")
	n.run(t, "", "keys", "%62", "--encoded").expect(t, "keys", exitOK, "b\n")
	n.run(t, "", "keys", "--local", "-o", "json", "--timeout", "9s").expect(t, "keys --local", exitOK, n.run(t, "", "keys", "--local", "-o", "json").stdout)
	for line, want := range map[string]string{
		"get a/1 -o json":    `{"key":"a/1","value":"one\n","etag":"`,
		"get -r a/1 -o json": `{"key":"a/1","value":"one\n","etag":"`,
		"keys b -o json":     `{"key":"b","etag":"`,
	} {
		got := n.run(t, "", splitArgs(line)...)
		if got.status != exitOK || !strings.HasPrefix(got.stdout, want) || !json.Valid([]byte(got.stdout)) {
			t.Errorf("dht %s: got %+v, want %s...", line, got, want)
		}
	}
}
