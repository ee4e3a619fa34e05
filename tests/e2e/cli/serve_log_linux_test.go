//go:build e2e

package cli_test

import (
	"os"
	"testing"

	"golang.org/x/sys/unix"

	"pipelinedht/tests/harness"
)

// serveAndStop writes and reads through a node, and stops it.
func serveAndStop(t *testing.T, n *harness.Node) {
	t.Helper()
	pairs := harness.NumberedPairs("key", 50)
	harness.Load(t, pairs, n)
	harness.Verify(t, pairs, n)
	must(t, n.Stop())
}

// If the log's reader has exited, is stuck or never existed, the node must still keep serving and shut down gracefully.
func TestLogWithoutReaderDoesNotBlockNode(t *testing.T) {
	t.Parallel()
	pipe := func(t *testing.T) (reader, writer *os.File) {
		reader, writer, err := os.Pipe()
		must(t, err)
		t.Cleanup(func() { reader.Close(); writer.Close() })
		return reader, writer
	}

	t.Run("the reader has gone", func(t *testing.T) {
		t.Parallel()
		reader, writer := pipe(t)
		n := harness.StartSpec(t, harness.Spec{Name: "peer1", Output: writer})
		writer.Close()
		reader.Close()
		serveAndStop(t, n)
	})

	t.Run("the reader is stuck", func(t *testing.T) {
		t.Parallel()
		_, writer := pipe(t)
		size, err := unix.FcntlInt(writer.Fd(), unix.F_GETPIPE_SZ, 0)
		must(t, err)
		_, err = writer.Write(make([]byte, size)) // fills the pipe
		must(t, err)
		serveAndStop(t, harness.StartSpec(t, harness.Spec{Name: "peer1", Output: writer}))
	})

	for name, redirect := range map[string]string{"closed": "<&- >&- 2>&-", "on a full disk": ">/dev/full 2>&1"} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			prefix := []string{"sh", "-c", `exec "$@" ` + redirect, "sh"}
			serveAndStop(t, harness.StartSpec(t, harness.Spec{Name: "peer1", Durable: true, Prefix: prefix}))
		})
	}
}
