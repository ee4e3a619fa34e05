//go:build unix

package main

import (
	"encoding/json"
	"reflect"
	"strings"
	"testing"

	"pipelinedht/cmd/internal/node"
	"pipelinedht/cmd/internal/status"
	"pipelinedht/tests/golden"
)

// Package status repeats some of the node's types. Each of its fields must be one that the node writes.
func TestStatusTypesMatchNode(t *testing.T) {
	for read, written := range map[any]any{
		new(status.Status): golden.Filled[node.Status](), new(status.Recovery): golden.Filled[node.Recovery](),
	} {
		text, err := json.Marshal(written)
		if err == nil {
			err = json.Unmarshal(text, read)
		}
		if err != nil {
			t.Fatal(err)
		}
		expectFilled(t, reflect.TypeOf(read).String(), reflect.ValueOf(read))
	}
	got := []string{string(status.Healthy), string(status.Degraded), string(status.NodeUp), string(status.NodeDown), status.LeaveStalled}
	want := []string{string(node.Healthy), string(node.Degraded), string(node.NodeUp), string(node.NodeDown), node.LeaveStalled}
	if !reflect.DeepEqual(got, want) {
		t.Errorf("constants: got %q, want %q", got, want)
	}
	if !strings.HasSuffix(node.ErrLeft.Error(), ": "+status.Left) {
		t.Errorf("status.Left is not the reason in %q", node.ErrLeft)
	}
}

func expectFilled(t *testing.T, path string, v reflect.Value) {
	t.Helper()
	switch {
	case v.IsZero():
		t.Errorf("the node does not write %s", path)
	case v.Kind() == reflect.Pointer:
		expectFilled(t, path, v.Elem())
	case v.Kind() == reflect.Slice:
		expectFilled(t, path, v.Index(0))
	case v.Kind() == reflect.Struct && v.Type().PkgPath() == reflect.TypeFor[status.Status]().PkgPath():
		for i := range v.NumField() {
			expectFilled(t, path+"."+v.Type().Field(i).Name, v.Field(i))
		}
	}
}
