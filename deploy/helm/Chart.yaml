apiVersion: v2
name: pipelinedht
description: A sharded, replicated key-value store with an HTTP API
type: application
version: 0.0.0 # "make dist" sets it, and appVersion, to the version of the program
kubeVersion: ">=1.22.0-0"
