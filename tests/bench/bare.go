package main

import (
	"bytes"
	"flag"
	"io"
	"net"
	"net/http"
	"os"
	"strconv"

	"github.com/gorilla/mux"

	"pipelinedht/tests/harness"
)

// bareCommand is the subcommand that runs this program as the bare server.
const bareCommand = "bare"

// startBare starts the bare server: net/http and one route, with no store behind it. It is the baseline that shows
// what this machine allows. It discards the values of PUTs or, if durable, appends them to a file and fsyncs it.
func (b *bench) startBare(durable bool) server {
	b.Helper()
	self, err := os.Executable()
	b.must(err)
	args := []string{self, bareCommand, "-value", strconv.Itoa(b.valueBytes)}
	if durable {
		args = append(args, "-dir", harness.Dir(b, "log"))
	}
	return b.startServer(func(port string) []string { return append(args, "-port", port) })
}

// serveBare runs the bare server until it is killed.
func serveBare(args []string) error {
	flags := flag.NewFlagSet(bareCommand, flag.ContinueOnError)
	port := flags.String("port", "", "to listen on")
	valueBytes := flags.Int("value", 100, "bytes of the value that every GET returns")
	dir := flags.String("dir", "", "where to log the values of PUTs; none: they are discarded")
	if err := flags.Parse(args); err != nil {
		return err
	}

	store := func([]byte) error { return nil }
	if *dir != "" {
		file, err := os.CreateTemp(*dir, "log-")
		if err != nil {
			return err
		}
		log := &groupLog{file, make(chan logEntry, 1024)}
		go log.run()
		store = log.append
	}

	return http.ListenAndServe(net.JoinHostPort("127.0.0.1", *port), bareRoutes(bytes.Repeat([]byte("v"), *valueBytes), store))
}

func bareRoutes(value []byte, store func([]byte) error) http.Handler {
	router := mux.NewRouter().UseEncodedPath().SkipClean(true)
	router.HandleFunc("/db/{key}", func(w http.ResponseWriter, _ *http.Request) {
		w.Header()["Content-Type"] = []string{"application/octet-stream"}
		w.Header()["Content-Length"] = []string{strconv.Itoa(len(value))}
		_, _ = w.Write(value) // the client may have gone
	}).Methods(http.MethodGet)
	router.HandleFunc("/db/{key}", func(w http.ResponseWriter, r *http.Request) {
		body := make([]byte, r.ContentLength)
		if _, err := io.ReadFull(r.Body, body); err != nil {
			http.Error(w, err.Error(), http.StatusBadRequest)
		} else if err := store(body); err != nil {
			http.Error(w, err.Error(), http.StatusInternalServerError)
		}
	}).Methods(http.MethodPut)
	return router
}

// groupLog is a log with group commit. It does the minimum for a durable write: an append to one file, and an fsync
// that all waiting writers share.
type groupLog struct {
	file  *os.File
	queue chan logEntry
}

type logEntry struct {
	value []byte
	done  chan error
}

// append returns when the value is on the disk.
func (l *groupLog) append(value []byte) error {
	e := logEntry{value, make(chan error, 1)}
	l.queue <- e
	return <-e.done
}

func (l *groupLog) run() {
	for first := range l.queue {
		batch, waiting := first.value, []logEntry{first}
		for len(l.queue) > 0 {
			next := <-l.queue
			batch, waiting = append(batch, next.value...), append(waiting, next)
		}
		_, err := l.file.Write(batch)
		if err == nil {
			err = l.file.Sync()
		}
		for _, e := range waiting {
			e.done <- err
		}
	}
}
