//go:build e2e

// Package deploy_test tests systemd, packages, Compose, Kubernetes, alerts and the dashboard.
package deploy_test

import (
	"testing"

	"pipelinedht/tests/harness"
)

const moduleRoot = "../../.." // seen from this directory

var must = harness.Must

func TestMain(m *testing.M) { harness.Main(m) }
