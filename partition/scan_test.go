package partition_test

import (
	"testing"

	"pipelinedht/partition"
)

func TestListingResumesAfterCommonPrefix(t *testing.T) {
	for folder, want := range map[string]string{"a/": "a0", "a\xff": "b", "a\x80": "a\x81", "a\uFFFD": "a\xef\xbf\xbe", "\xff": ""} {
		l := partition.Listing{Delimiter: []byte(folder[len(folder)-1:])}
		if from, ok := l.Start([]byte(folder)); string(from) != want || ok != (want != "") {
			t.Errorf("after %q: got %q, %t, want %q", folder, from, ok, want)
		}
	}
}
