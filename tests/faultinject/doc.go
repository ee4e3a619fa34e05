// Package faultinject injects network and disk faults into real processes. It needs neither root nor changes to the
// program under test.
//
// A [Network] puts a TCP proxy in front of each node, and resets, holds or delays the traffic between chosen nodes. A
// [Disk] intercepts system calls with seccomp, and makes them fail, hang or take longer. A [Cloud] combines the two to add
// fixed latencies for benchmarks.
//
// Disk faults need Linux 5.8 or later. Network faults need Linux only if [Network.Opaque] is set, as it must be for TLS.
package faultinject
