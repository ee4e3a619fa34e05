package diagnosis

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	"pipelinedht/cmd/internal/node/datadir"
	"pipelinedht/fsm"
	"pipelinedht/partition/storage"
)

func TestUnusableDataDirectoryGetsRemedyForItsCause(t *testing.T) {
	for cause, words := range map[error][]string{
		fsm.ErrCorrupt:          {"restart the node", "dht raft recover"},
		datadir.ErrNoRaft:       {"put it back", "dht raft recover"},
		storage.ErrStoreCorrupt: {"restart the node", "dht restore"},
		datadir.ErrNoStore:      {"put it back", "dht restore"},
	} {
		err := WithDataRemedy(fmt.Errorf("cannot start: %w", cause))

		if !errors.Is(err, cause) {
			t.Errorf("%q no longer wraps its cause", err)
		}
		for _, want := range append(words, "aside and keep it", "start the node with the same --name") {
			if !strings.Contains(err.Error(), want) {
				t.Errorf("got %q, want %q in it", err, want)
			}
		}
	}
}

// Another node repairs a single replica, so the operator must not empty the directory.
func TestCorruptReplicaGetsNoRemedyForDataDirectory(t *testing.T) {
	for _, err := range []error{nil, storage.ErrCorrupt} {
		if got := WithDataRemedy(err); got != err {
			t.Errorf("got %v, want %v unchanged", got, err)
		}
	}
}
