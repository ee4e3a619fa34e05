apiVersion: v2
name: pipelinedht
description: A sharded, replicated key-value store with an HTTP API
type: application
version: 0.33.0 # a copy of Release in cmd/internal/build; "make dist" adds appVersion
kubeVersion: ">=1.22.0-0"
