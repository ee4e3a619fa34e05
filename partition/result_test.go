package partition

import "testing"

// reusingSource overwrites its memory when it is closed, as the store may.
type reusingSource []byte

func (s reusingSource) Close() error {
	clear(s)
	return nil
}

func TestDetachCopiesOnlyValuesOfTheStore(t *testing.T) {
	stored := reusingSource("stored")
	shared := Result{Record: Record{Value: stored}, Source: stored}
	own := Result{Record: Record{Value: []byte("own")}, Source: Unshared}

	values := own.Detach(shared.Detach(nil))
	if string(values) != "stored" {
		t.Errorf("copied %q, want only the store's value", values)
	}
	if string(shared.Record.Value) != "stored" || string(own.Record.Value) != "own" {
		t.Errorf("got the values %q and %q, want them unchanged", shared.Record.Value, own.Record.Value)
	}
	if stored[0] != 0 {
		t.Error("the store's memory was not released")
	}
}
