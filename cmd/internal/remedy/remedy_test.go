package remedy

import (
	"fmt"
	"io"
	"reflect"
	"testing"
)

func TestAdviceListsStepsOfItsTextInOrder(t *testing.T) {
	start, forget := Start.As("start it again", "node b"), Forget.Command("node b")
	wrapped := fmt.Errorf("%w: %w", io.EOF, Advisef("node b is down; %s", start))
	advice := Advisef("%s is not ready: %v, or run: %s", "a", wrapped, forget)

	if want := "a is not ready: EOF: node b is down; start it again, or run: dht forget 'node b'"; advice.Text != want {
		t.Errorf("got %q, want %q", advice.Text, want)
	}
	if got, want := Of(advice), []Step{start, forget}; !reflect.DeepEqual(got, want) {
		t.Errorf("got steps %q, want %q", got, want)
	}
	if got := Of(io.EOF); got != nil {
		t.Errorf("an error without advice has the steps %q, want none", got)
	}
}
