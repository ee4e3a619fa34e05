package partition

import (
	"errors"
	"strings"
	"testing"
)

func TestCheckLevelNamesTheOlderNodes(t *testing.T) {
	m := &Map{Level: 4, Peers: []Peer{{Name: "a", Level: 4}, {Name: "b", Level: 7}, {Name: "c", Level: 5}}}
	if err := m.CheckLevel(4); err != nil {
		t.Errorf("the cluster's own level: %v", err)
	}
	for level, want := range map[Level]string{5: "node a has an older release", 6: "nodes a, c have an older release"} {
		err := m.CheckLevel(level)
		if !errors.Is(err, ErrUnavailable) || !errors.Is(err, errors.ErrUnsupported) || !strings.Contains(err.Error(), want) {
			t.Errorf("level %d: got %v, want an unavailable and unsupported error with %q", level, err, want)
		}
	}
}
