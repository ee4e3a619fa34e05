package main

import "testing"

func TestSelectionHasOnlyTestsWithLongerForm(t *testing.T) {
	const want = "-run ^(TestAsks|TestCalls|TestHasMethod|TestHasTable|TestIndirect|TestLongOnly)$ testdata/mixed"
	if got, err := selection([]string{"testdata/mixed", "testdata/short"}); got != want || err != nil {
		t.Errorf("got %q, %v; want %q", got, err, want)
	}
	if got, err := selection([]string{"testdata/short"}); err == nil {
		t.Errorf("no longer form: got %q, want an error, because go test would run everything", got)
	}
}
