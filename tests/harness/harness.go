// Package harness starts real nodes from the built binary and talks to them as any user would: by command
// line, by signal and over HTTP.
//
//	program.go  builds and runs the binary
//	need.go     skips a test that lacks a program or a permission
//	node.go     one node: start, stop, kill, freeze, its log
//	client.go   requests to one node
//	proxy.go    a proxy between clients and nodes
//	listing.go  whole lists and backups
//	feed.go     a copy of the table that feeds keep
//	status.go   what a node says of its cluster: map, Raft, metrics
//	cluster.go  several nodes that join, and when they have settled
//	pairs.go    keys with the values that they should have
//	ask.go      requests for registers, whose history package register checks
//
// The harness imports nothing of the program under test, so a test sees only what a user can see. It does not
// know what is right: the tests judge. The one thing that it judges itself is that no node's log shows a
// panic, a data race or a fatal error.
//
// Nodes and clients may be used from any goroutine. A function that takes a T may end the test, so only the
// test's own goroutine may call it.
//
// Environment:
//
//	CI              if not empty, a test that lacks a program fails, and is not skipped
//	DHTTEST_BINARY  a dht binary to test, instead of building one
//	DHTTEST_RACE    if not empty, the binary is built with the race detector
//	DHTTEST_SEED    the seed of random tests, like the flag -seed
//	DHTTEST_KEEP    a directory for logs and data, which stay there
package harness

// T is what the harness needs of a test. A *testing.T has it, and so has the program in tests/bench.
type T interface {
	Helper()
	Name() string
	Failed() bool
	Cleanup(func())
	Logf(format string, args ...any)
	Errorf(format string, args ...any)
	Fatalf(format string, args ...any)
}

// Must ends the test if something goes wrong that the test only prepares.
func Must(t T, err error) {
	t.Helper()
	if err != nil {
		t.Fatalf("%v", err)
	}
}
