//go:build e2e

// Package proxy_test tests nodes behind nginx, HAProxy, Apache and Varnish.
package proxy_test

import (
	"testing"

	"pipelinedht/tests/harness"
)

var must = harness.Must

func TestMain(m *testing.M) { harness.Main(m) }
