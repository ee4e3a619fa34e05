package serve

import (
	"os"
	"strings"
	"testing"

	"pipelinedht/cmd/dht/cli"
	"pipelinedht/tests/harness"
)

func TestServeRefusesUnclearDataLocation(t *testing.T) {
	t.Chdir(t.TempDir())
	contact := harness.DeadAddress(t)
	for _, c := range []struct{ args, variable, want string }{
		{"--join " + contact, "", "has --join but no data directory"},
		{"", "DHT_JOIN=" + contact, "has --join but no data directory"},
		{"--join " + contact, "DHT_IN_MEMORY=false", "--in-memory"},
		{"--host 0.0.0.0", "", "has --host 0.0.0.0 but no data directory"},
		{"--tls-key key", "DHT_DATA_DIR=", "DHT_DATA_DIR is empty"}, // the key ends a node that accepts the variable
		{"--tls-key key", "DHT_DATA_DIR= \r", "DHT_DATA_DIR is empty"},
		{"--in-memory", "DHT_DATA_DIR=" + t.TempDir(), "contradict"},
		{"--data-dir=~/data", "", "no shell has expanded it"},
		{"", "DHT_DATA_DIR=$HOME/data", "no shell has expanded it"},
		{"", `DHT_DATA_DIR="/data"`, "no shell has expanded it"},
		{"", "DHT_DATA_DIR=data\r", "white space"},
	} {
		got := dht.Run(t, "", []string{c.variable}, strings.Fields("serve --port 0 "+c.args)...)
		if got.Status != cli.ExitUsage || !strings.Contains(got.Stderr, c.want) {
			t.Errorf("%s dht serve %s: got %+v, want a usage error with %q", c.variable, c.args, got, c.want)
		}
	}
}

func TestServeRunsInMemoryOnLoopbackOrOnRequest(t *testing.T) {
	first := dht.StartNode(t, nil, "--name", "peer1", "--host", "127.0.0.1")
	second := dht.StartNode(t, []string{"DHT_IN_MEMORY=true"}, "--name", "peer2", "--join", first.Address)
	if got := second.Stdout.String(); !strings.Contains(got, "in memory") {
		t.Errorf("first line: got %q, want it to say that the data is in memory", got)
	}
}

// An earlier release may have created the folder.
func TestServeUsesExistingFolderNamedTilde(t *testing.T) {
	t.Chdir(t.TempDir())
	if err := os.MkdirAll("~/data", 0o700); err != nil {
		t.Fatal(err)
	}
	if got := dht.StartNode(t, nil, "--name", "peer1", "--data-dir", "~/data").Stdout.String(); !strings.Contains(got, "data in ~/data") {
		t.Errorf("first line: got %q, want the directory in it", got)
	}
}

// The image's variable cannot be removed, only overridden.
func TestServeAdvisesEmptyVariableToDropDataDirectoryOfImage(t *testing.T) {
	image := []string{"DHT_IN_MEMORY=true", "DHT_DATA_DIR=" + t.TempDir()}
	if got := dht.Run(t, "", image, "serve", "--port", "0"); !strings.Contains(got.Stderr, "set DHT_DATA_DIR to an empty value") {
		t.Errorf("got %+v, want advice that works in the image", got)
	}
	if got := dht.StartNode(t, append([]string{"DHT_DATA_DIR="}, image...), "--name", "peer1").Stdout.String(); !strings.Contains(got, "in memory") {
		t.Errorf("after following the advice: got %q, want a node in memory", got)
	}
}
