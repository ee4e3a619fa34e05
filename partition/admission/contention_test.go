package admission

import (
	"bytes"
	"testing"
)

func TestHotKeyHasMoreUsersThanAllOtherKeysTogether(t *testing.T) {
	for _, c := range []struct {
		name   string
		others []string // the keys of the running transactions
		want   int      // index in "a b c"
	}{
		{"no contention", nil, 0},
		{"a hot key that sorts first", []string{"a", "a"}, 0},
		{"a hot key in the middle", []string{"b x"}, 1},
		{"a hot key that sorts last", []string{"c", "c"}, 2},
		{"two equally hot keys", []string{"b c", "b c", "b c"}, 0},
		{"a hot key, and a higher one that is split", []string{"b c", "b c2", "b c"}, 1},
		{"as many users as the other keys", []string{"a c", "b c"}, 0},
		{"more users than one other key", []string{"a c", "c"}, 2},
		{"three times the users of two other keys", []string{"a c", "b c", "c", "c", "c", "c"}, 0},
		{"over three times the users of two other keys", []string{"a c", "b c", "c", "c", "c", "c", "c"}, 2},
	} {
		var contention Contention
		for _, keys := range c.others {
			contention.Join(bytes.Fields([]byte(keys)))
		}
		if got := contention.Join(bytes.Fields([]byte("a b c"))).HotKey(); got != c.want {
			t.Errorf("%s: got key %d, want %d", c.name, got, c.want)
		}
	}
}

func TestKeyNeedsWideMarginToBeHotWhileItsOperationFails(t *testing.T) {
	for _, c := range []struct {
		results        []bool // whether the operation on b has failed, oldest first
		hotUsers, want int
	}{{[]bool{true}, 4, 0}, {[]bool{true}, 5, 1}, {[]bool{true, false}, 2, 1}} {
		var contention Contention
		contention.Join(bytes.Fields([]byte("a")))
		for range c.hotUsers {
			contention.Join(bytes.Fields([]byte("b")))
		}
		for _, failed := range c.results {
			contention.NoteResult([]byte("b"), failed)
		}
		if got := contention.Join(bytes.Fields([]byte("a b"))).HotKey(); got != c.want {
			t.Errorf("with %d users against 1, after the failures %v: got key %d, want %d", c.hotUsers, c.results, got, c.want)
		}
	}
}

func TestContentionForgetsKeysOfFinishedTransactions(t *testing.T) {
	var contention Contention
	keys := bytes.Fields([]byte("a b c d e"))
	small, large := contention.Join(keys[3:]), contention.Join(keys)
	if err := large.AwaitTurn(t.Context(), 0); err != nil {
		t.Fatal(err)
	}

	small.Leave(false)
	large.Leave(false)

	if len(contention.keys) > 0 {
		t.Errorf("%d keys are left, want none", len(contention.keys))
	}
}
