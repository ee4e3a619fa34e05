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

// bareCommand makes this program the server to compare with.
const bareCommand = "bare"

// startBare starts a server that has what every server here needs, net/http and a route with a key, and
// nothing behind it. What is put is forgotten, or, if durable, appended to a file and fsynced.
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

// serveBare is the bare server. It ends when it is killed.
func serveBare(args []string) error {
	flags := flag.NewFlagSet(bareCommand, flag.ContinueOnError)
	port := flags.String("port", "", "to listen on")
	valueBytes := flags.Int("value", 100, "bytes of the value that answers every GET")
	dir := flags.String("dir", "", "where to log what is put; none: it is forgotten")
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

// groupLog is the least that a durable write takes: an append to one file, and an fsync that all share who
// wait.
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
