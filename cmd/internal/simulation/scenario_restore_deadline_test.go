package simulation

import (
	"bufio"
	"bytes"
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"regexp"
	"strconv"
	"strings"
	"testing"
	"time"

	"pipelinedht/httpapi/client"
	"pipelinedht/httpapi/client/private"
)

// batchTap is a connection that calls onBatch before it sends a batch, and breaks instead if onBatch returns false.
type batchTap struct {
	net.Conn
	onBatch func(request []byte) bool
}

func (t *batchTap) Write(p []byte) (int, error) {
	if bytes.HasPrefix(p, []byte("POST /db")) && !t.onBatch(bytes.Clone(p)) {
		return len(p), t.Close()
	}
	return t.Conn.Write(p)
}

// backUpAndRestore backs up the keys, deletes them, and restores them through connections with a batchTap.
func (c *cluster) backUpAndRestore(keys []string, onBatch func(request []byte) bool) (app *endpoint) {
	c.t.Helper()
	app = c.net.listen(appAddress)
	restorer := client.New("a:1")
	defer restorer.Close()
	private.Of(restorer).DialWith(func(ctx context.Context, _, address string) (net.Conn, error) {
		conn, err := app.dial(ctx, address)
		if err != nil {
			return nil, err
		}
		return &batchTap{conn, onBatch}, nil
	})

	var file bytes.Buffer
	if _, err := restorer.Backup(c.ctx, &file, nil); err != nil {
		c.t.Fatal(err)
	}
	backup, err := client.OpenBackup(bytes.NewReader(file.Bytes()))
	if err != nil {
		c.t.Fatal(err)
	}
	for _, key := range keys {
		c.del("a", key)
	}

	for result, err := range restorer.Restore(c.ctx, backup, client.Restoring{}) {
		if err != nil || result.Status != http.StatusOK {
			c.t.Fatalf("restore: got %+v, %v", result, err)
		}
	}
	c.expectAll(keys, restored, "a")
	return app
}

// startWithKeysToRestore starts a cluster of three with a few keys.
func (c *cluster) startWithKeysToRestore() []string {
	c.startCluster("a", "b", "c")
	keys := numbered("k", 10)
	c.putAll("a", keys, restored)
	return keys
}

func TestDelayedBatchesOfFinishedRestoreBringNoDeletedKeyBack(t *testing.T) {
	runSim(t, func(c *cluster) {
		keys := c.startWithKeysToRestore()
		var delayed [][]byte
		app := c.backUpAndRestore(keys, func(request []byte) bool {
			if len(delayed) == 2 {
				return true
			}
			delayed = append(delayed, request)
			time.Sleep(5 * time.Second) // so the second attempt has a much later deadline than the first
			return false
		})
		for _, key := range keys {
			c.del("b", key)
		}

		for i, request := range delayed {
			results, err := deliver(c.ctx, app, request)
			if err != nil || strings.Count(results, "deadline has passed") != len(keys) {
				t.Errorf("delayed batch %d: got %q, %v, want each write rejected", i+1, results, err)
			}
		}
		c.expectAll(keys, "-", "a")
	})
}

// deliver sends a raw HTTP request to node a, and returns the body of the response.
func deliver(ctx context.Context, from *endpoint, request []byte) (string, error) {
	conn, err := from.dial(ctx, "a:1")
	if err != nil {
		return "", err
	}
	defer conn.Close()
	if _, err := conn.Write(request); err != nil {
		return "", err
	}

	resp, err := http.ReadResponse(bufio.NewReader(conn), nil)
	if err != nil {
		return "", fmt.Errorf("cannot read the response: %w", err)
	}
	body, err := io.ReadAll(resp.Body)
	return string(body), err
}

func TestRestoreResendsExpiredBatchWithMoreTime(t *testing.T) {
	runSim(t, func(c *cluster) {
		batches := 0
		c.backUpAndRestore(c.startWithKeysToRestore(), func([]byte) bool {
			batches++
			time.Sleep(12 * time.Second)
			return true
		})
		if batches != 2 {
			t.Errorf("the batch was sent %d times, want 2", batches)
		}
	})
}

var contentLength = regexp.MustCompile(`Content-Length: (\d+)`)

func TestRestoreSendsItsFirstDataOnceOverSlowLink(t *testing.T) {
	runSim(t, func(c *cluster) {
		const values, valueBytes, bytesPerSecond = 50, 5000, 15_000
		keys := c.startWithKeysToRestore()
		c.putAll("a", numbered("other", values), strings.Repeat("v", valueBytes)+"\x00")
		sent := 0
		c.backUpAndRestore(keys, func(request []byte) bool {
			length, _ := strconv.Atoi(string(contentLength.FindSubmatch(request)[1]))
			sent += length
			time.Sleep(time.Duration(length) * time.Second / bytesPerSecond)
			return true
		})
		if want := values * valueBytes; sent < want || sent > want+want/10 {
			t.Errorf("sent %d bytes, want about %d", sent, want)
		}
	})
}

func TestSlowFirstBatchDoesNotMakeRestoreWaitMinutesForAbandonedBatch(t *testing.T) {
	runSim(t, func(c *cluster) {
		const stall = 8 * time.Second
		keys := c.startWithKeysToRestore()
		c.putAll("a", numbered("other", 50), strings.Repeat("v", 5000)+"\x00")
		batches := 0
		var abandoned time.Time
		c.backUpAndRestore(keys, func([]byte) bool {
			switch batches++; batches {
			case 1:
				time.Sleep(stall)
			case 2:
				abandoned = time.Now()
			}
			return batches != 2
		})
		if waited := time.Since(abandoned); waited > 5*stall {
			t.Errorf("the restore ended %v after the abandoned batch, in simulated time, want at most %v", waited, 5*stall)
		}
	})
}

func TestUndisturbedRestoreWaitsForNoDeadline(t *testing.T) {
	runSim(t, func(c *cluster) {
		var sent time.Time
		c.backUpAndRestore(c.startWithKeysToRestore(), func([]byte) bool {
			sent = time.Now()
			return true
		})
		if waited := time.Since(sent); waited > time.Second {
			t.Errorf("the restore ended %v after its batch, in simulated time", waited)
		}
	})
}
