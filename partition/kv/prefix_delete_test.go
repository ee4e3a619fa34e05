package kv

import (
	"reflect"
	"testing"

	"pipelinedht/partition"
)

func TestDeleteCursorKeepsEveryFieldOfItsRound(t *testing.T) {
	for _, keys := range [][3]string{{"a/", "a/", ""}, {"a/", "a/", "a/k9"}, {"a/", "a/k1", ""}, {"a/", "a/k1", "a/k\xff"}, {"", "k1", "k9"}} {
		want := partition.PrefixDelete{Prefix: []byte(keys[0]), From: []byte(keys[1]), Next: 7, Issued: 1 << 50, Cluster: 0xc1}
		if keys[2] != "" {
			want.To = []byte(keys[2])
		}

		got := partition.PrefixDelete{Prefix: want.Prefix}
		if !decodeDeleteCursor(encodeDeleteCursor(&want), &got) || !reflect.DeepEqual(got, want) {
			t.Errorf("got %+v, want %+v", got, want)
		}
	}
}
