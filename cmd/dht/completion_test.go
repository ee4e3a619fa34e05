package main

import (
	"strings"
	"testing"

	"pipelinedht/cmd/dht/cli"
)

func TestCompletionOfKeysPeersAndSettings(t *testing.T) {
	n := dht.StartNode(t, nil, "--name", "peer1")
	for _, key := range []string{"users/7", "users/8", "user", "other"} {
		n.Run(t, "", "put", key, "v").Expect(t, "put", cli.ExitOK, "")
	}
	for line, want := range map[string]string{
		"get u": "user users/ :6", "del users/7 users/": "users/7 users/8 :4", "put o": "other :4", "put other ": ":4", "forget ": "peer1 :4",
		"keys users/": "users/7 users/8 :4", "get k -o ": "text json :4", "leave --cancel ": "peer1 :4",
		"del --prefix u": "user users/ :6", "backup f --prefix users/": "users/7 users/8 :4", "restore f --prefix o": "other :4",
		"config ": "replicas missing replace-after partitions cluster :4", "config missing ": "200 404 :4", "config missing 404 ": ":4",
	} {
		args := strings.Split("__complete "+line, " ")
		if got := strings.Join(strings.Fields(n.Run(t, "", args...).Stdout), " "); got != want {
			t.Errorf("dht %s: got %q, want %q", line, got, want)
		}
	}
}
