package storage

import (
	"encoding/binary"
	"errors"
	"fmt"
	"log/slog"
	"time"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"

	"pipelinedht/partition"
	"pipelinedht/partition/legacy"
)

// ErrNoSpace is returned by ConvertLegacy if the disk has no space for a second store. Nothing was changed.
var ErrNoSpace = errors.New("too little disk space: the conversion keeps the old files, so it needs room for a second copy of the data; " +
	"nothing was changed: free some space, or move the data directory to a larger disk")

// converter copies a store in the legacy format into a new one. The keys are the same in both formats, so only the
// values are re-encoded. Records refer to each other only by slots, generations and timestamps, which do not change.
type converter struct {
	src         source
	b           *Batch
	convertMeta func(name string, value []byte) ([]byte, error)
	replicas    []CorruptReplica // all replicas in the catalog, with Err unset

	log        *slog.Logger
	lastReport time.Time
	bytes      int
}

const (
	convertBatchBytes = 4 << 20
	progressInterval  = 10 * time.Second
)

// CorruptReplica is a replica that ConvertLegacy could not read completely. The new store marks it as missing
// everything, so that the node fetches it from another node.
type CorruptReplica struct {
	Generation Generation
	Partition  partition.ID
	Err        error

	slot Slot
}

// ConvertLegacy creates a store in o.Dir with the contents of a legacy store, whose directory is the first argument.
// Both are in o.FS, which must be set. The old store is only read; ErrLocked means that it is in use. convertMeta
// converts one metadata value, or returns nil to omit it.
//
// If any replicas are returned as damaged, the caller may use the new store only if other nodes have their data.
func ConvertLegacy(
	from string, o Options, convertMeta func(name string, value []byte) ([]byte, error),
) (damaged []CorruptReplica, err error) {
	if err := checkConversionSpace(o.FS, from); err != nil {
		return nil, err
	}
	if err := checkWitness(o.FS, from); err != nil {
		return nil, err
	}

	f := &failure{log: o.Logger, location: from}
	src, err := pebble.Open(from, &pebble.Options{
		FS: failStopFS{o.FS, f}, ReadOnly: true, Logger: f,
		// By default Pebble treats corruption as fatal. The reads return the error anyway.
		EventListener: &pebble.EventListener{DataCorruption: func(pebble.DataCorruptionInfo) {}},
	})
	if err != nil {
		return nil, fmt.Errorf("cannot open the store of the first release in %s: %w", from, openError(f.orCause(err), true))
	}
	defer func() { err = errors.Join(err, src.Close()) }()

	dst, err := Open(o)
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, dst.Close()) }()

	c := &converter{src: pebbleSource{src, f}, b: dst.NewBatch(), convertMeta: convertMeta, log: o.Logger, lastReport: time.Now()}
	return c.run()
}

// run converts the node's own keys, and then one replica at a time, so that corruption in one does not affect the
// others.
func (c *converter) run() (damaged []CorruptReplica, err error) {
	if err := c.convertSlot(nodeSlot); err != nil {
		if errors.Is(err, legacy.ErrCorrupt) {
			err = corruptStoreError("%w", err)
		}
		return nil, err
	}

	for _, d := range c.replicas {
		d.Err = c.convertSlot(d.slot)
		switch {
		case d.Err == nil:
			continue
		case !errors.Is(d.Err, ErrCorrupt) && !errors.Is(d.Err, legacy.ErrCorrupt):
			return nil, d.Err
		}
		c.markIncomplete(d.slot)
		damaged = append(damaged, d)
	}
	return damaged, c.commitIfAbove(0, true)
}

func (c *converter) convertSlot(s Slot) error {
	return c.src.scan(appendPrefix(nil, s, 0), appendPrefix(nil, s+1, 0), Ascending, func(k, v []byte) (bool, error) {
		if err := c.convertKey(k, v); err != nil {
			return false, fmt.Errorf("cannot convert the key %q: %w", k, err)
		}
		return true, c.commitIfAbove(convertBatchBytes, false)
	})
}

// markIncomplete discards what was converted of a replica and marks it as missing everything.
func (c *converter) markIncomplete(s Slot) {
	c.b.recordErr(c.b.b.DeleteRange(appendPrefix(nil, s, kindBase), appendPrefix(nil, s, kindEnd), nil))
	empty := partition.PositionAfter(partition.EntryID{})
	c.b.putBase(s, &empty)
	c.b.putMissing(s, &partition.Missing{Everything: true})
}

// checkConversionSpace returns ErrNoSpace unless the disk has space for a copy of the directory, plus an eighth for
// compactions.
func checkConversionSpace(fsys vfs.FS, dir string) error {
	names, err := fsys.List(dir)
	if err != nil {
		return err
	}

	var need uint64
	for _, name := range names {
		if info, err := fsys.Stat(fsys.PathJoin(dir, name)); err == nil {
			need += uint64(info.Size())
		}
	}
	need += need / 8

	usage, err := fsys.GetDiskUsage(dir)
	if err == nil && usage.AvailBytes < need {
		err = fmt.Errorf("%w (%d MiB are needed, %d MiB are free)", ErrNoSpace, need>>20, usage.AvailBytes>>20)
	}
	return err
}

// commitIfAbove commits the batch if it is larger than maxBytes, and logs the progress now and then.
func (c *converter) commitIfAbove(maxBytes int, durable bool) error {
	if c.b.Size() <= maxBytes {
		return nil
	}
	c.bytes += c.b.Size()
	if time.Since(c.lastReport) > progressInterval {
		c.lastReport = time.Now()
		c.log.Info("converting the data of the first release", "megabytes", c.bytes>>20)
	}
	err := c.b.commit(durable)
	c.b.Reset()
	return err
}

func (c *converter) convertKey(k, v []byte) error {
	if len(k) < prefixLen {
		return ErrNotStore
	}
	s := slotOf(k)
	kind := k[prefixLen-1]
	rest := k[prefixLen:]
	if s == nodeSlot {
		return c.convertNodeKey(kind, rest, v)
	}

	switch kind {
	case kindBase:
		pos, err := legacy.Base(v)
		if err != nil {
			return err
		}
		c.b.putBase(s, &pos)
	case kindMissing:
		m, err := legacy.Missing(v)
		if err != nil {
			return err
		}
		c.b.putMissing(s, m)
	case kindLog:
		if len(rest) != 8 {
			return ErrNotStore
		}
		rec, commit, err := legacy.LogRecord(partition.Seq(binary.BigEndian.Uint64(rest)), v)
		if err != nil {
			return err
		}
		c.b.putLogRecord(s, &rec, commit)
	case kindData:
		if rec, err := legacy.Data(v); err == nil {
			c.b.putData(s, rest, &rec)
		} else {
			c.b.set(k, v) // keep the record corrupt, so that its replica is replaced later
		}
	case kindTombstones:
		c.b.set(k, nil)
	default:
		return ErrNotStore
	}
	return c.b.err
}

func (c *converter) convertNodeKey(kind byte, rest, v []byte) error {
	switch kind {
	case kindFormat: // the new store has its own format version
	case kindNextSlot:
		next, err := legacy.Number(v)
		if err != nil {
			return err
		}
		c.b.putNumber(kindNextSlot, next)
	case kindCatalog:
		slot, origin, err := legacy.CatalogEntry(v)
		if err != nil || len(rest) != catalogKeyLen-prefixLen {
			return errors.Join(err, ErrNotStore)
		}
		g := Generation(binary.BigEndian.Uint64(rest))
		p := partition.ID(binary.BigEndian.Uint32(rest[8:]))
		c.b.putCatalogEntry(g, &Replica{Partition: p, Slot: Slot(slot), Origin: origin})
		c.replicas = append(c.replicas, CorruptReplica{Generation: g, Partition: p, slot: Slot(slot)})
	case kindMeta:
		value, err := c.convertMeta(string(rest), v)
		if err != nil {
			return err
		}
		if value != nil {
			c.b.putMeta(map[string][]byte{string(rest): value})
		}
	default:
		return ErrNotStore
	}
	return c.b.err
}
