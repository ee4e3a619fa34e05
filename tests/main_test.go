// Package tests_test drives the built binary as a user does: by command line, signals and HTTP. It is the part of a
// plain go test ./... that starts real nodes, so it needs nothing but Go, and stays small.
//
// All other tests with real processes are in the folders of e2e, behind the build tag e2e.
package tests_test

import (
	"testing"

	"pipelinedht/tests/harness"
)

var must = harness.Must

func TestMain(m *testing.M) { harness.Main(m) }
