// Package tools has the commands that test a cluster, bench and verify, and the small ones: version, manual and pause.
package tools
