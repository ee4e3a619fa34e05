// Package harness starts real nodes from the built binary and talks to them as any user would: by command
// line, by signal and over HTTP.
//
//	program.go, exec.go    build the binary; run its commands
//	releases.go            the binaries and files of earlier releases
//	cli.go, response.go    check what a command or a request has returned
//	node.go, process.go    one node: start, stop, kill, freeze, its log
//	cluster.go             join nodes and wait until they have settled
//	client.go              HTTP requests to one node
//	status.go, ring.go     a node's metrics, Raft state and partition map
//	pairs.go               load keys and verify them
//	send.go, batch.go      operations on registers, and their outcomes
//	history.go             record operations for the linearizability checker, partition/lincheck
//	listing.go, backup.go  read all keys
//	mirror.go              a client-side cache that is maintained by watches
//	ports.go, server.go    ports that no other test gets; fake servers on them
//	proxy.go               a reverse proxy between clients and nodes
//	ca.go, tokens.go       certificates and tokens
//	repository.go          find files in the repository; markdown.go parses the manual
//	poll.go                wait for a condition
//	environment.go         ignore the caller's DHT_ variables
//	need.go                skip a test that lacks a program or a permission
//
// The harness imports nothing of the server, so a test sees only what a user can see. It fails any test in which
// a node logs a panic, a data race or a fatal error.
//
// Nodes and clients may be used from any goroutine. A function that takes a T may call Fatalf, so only the test's own
// goroutine may call it.
//
// Environment:
//
//	DHTTEST_STRICT  if not empty, a test that lacks a program fails, and is not skipped
//	DHTTEST_BINARY  a dht binary to test, instead of building one
//	DHTTEST_RACE    if not empty, the binary is built with the race detector
//	DHTTEST_KEEP    a directory for logs and data, which stay there
package harness

// T is the part of *testing.T that the harness needs. The program in tests/bench implements it too.
type T interface {
	Helper()
	Name() string
	Failed() bool
	Cleanup(func())
	Logf(format string, args ...any)
	Errorf(format string, args ...any)
	Fatalf(format string, args ...any)
}

// Must fails the test at once if err is not nil. It is meant for setup, where the error needs no context.
func Must(t T, err error) {
	t.Helper()
	if err != nil {
		t.Fatalf("%v", err)
	}
}
