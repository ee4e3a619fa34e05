package simulation

import (
	"bytes"
	"errors"
	"log/slog"
	"strings"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2"

	"pipelinedht/cmd/internal/node/datadir"
	"pipelinedht/partition/txn"
	"pipelinedht/tests/harness"
)

// quietLogger keeps Pebble's progress out of the output.
type quietLogger struct{ *testing.T }

func (quietLogger) Infof(string, ...any) {}

// startWithReservedKeys starts node a with these values under txn.HiddenPrefix, as a release before transactions has
// stored them. It returns the node's log.
func (c *cluster) startWithReservedKeys(values map[string]string) *logBuffer {
	c.t.Helper()
	c.partitions = 1 // so that a key stays in its partition when it is renamed
	dir, log := memoryDir(c.t), new(logBuffer)
	onDisk := func(cfg *Config) { cfg.DataDir, cfg.Logger = dir, slog.New(slog.NewTextHandler(log, nil)) }
	standIn := strings.Repeat("x", len(txn.HiddenPrefix))
	c.start("a", onDisk)
	for suffix, value := range values {
		c.send("a", "PUT", "/db/"+standIn+suffix, value)
	}
	c.send("a", "PUT", "/db/ordinary", "v", "Idempotency-Key", "its receipt is no old key")
	c.stop("a")

	db, err := pebble.Open(datadir.StoreDir(dir), &pebble.Options{Logger: quietLogger{c.t}})
	harness.Must(c.t, err)
	records, err := db.NewIter(nil)
	harness.Must(c.t, err)
	for records.First(); records.Valid(); records.Next() {
		renamed := bytes.Replace(records.Key(), []byte(standIn), []byte(txn.HiddenPrefix), 1)
		harness.Must(c.t, errors.Join(db.Delete(records.Key(), nil), db.Set(renamed, records.Value(), nil)))
	}
	harness.Must(c.t, errors.Join(records.Close(), db.Close()))
	c.start("a", onDisk)
	return log
}

func TestOldKeysWithReservedPrefixAreReported(t *testing.T) {
	runSim(t, func(c *cluster) {
		largest := strings.Repeat("l", 4000)
		log := c.startWithReservedKeys(map[string]string{"a": "small", "r": largest})
		log.expect(t, "level=WARN", "reserved", "keys=2")
		_, advice, _ := strings.Cut(log.read(), `listing="`)
		path, _, _ := strings.Cut(advice, `"`)
		expectWords(t, c.send("a", "GET", path, "").Body, `"small"`, largest)

		store := c.node("a").Store()
		harness.Must(t, store.DropIndex(c.ctx)) // so that it is built from these records, as after an upgrade
		time.Sleep(15 * time.Second)
		if !store.Index().IsBuilt {
			t.Fatal("the index is not built again")
		}
		expectWords(t, c.send("a", "GET", "/db?values", "").Body, `"ordinary"`, `"small"`, largest)
	})
}

// Primaries reject keys with the reserved prefix, so a join that retried them would never finish.
func TestJoinSkipsOldKeysWithReservedPrefix(t *testing.T) {
	runSim(t, func(c *cluster) {
		log := c.startWithReservedKeys(map[string]string{"a": "small"})
		c.start("b", inMemoryByChoice)
		c.join("a", "b")
		expectWords(t, c.send("b", "GET", "/db/ordinary", "").Body, "v")
		log.expect(t, "level=ERROR", "reserved", "is lost", "key=%FF%9CA%E7")
	})
}
