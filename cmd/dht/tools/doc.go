// Package tools implements the commands bench and verify, which test a cluster, and version, manual and pause.
package tools
