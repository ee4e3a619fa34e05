package client

import (
	"bufio"
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"hash"
	"io"
	"iter"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/klauspost/compress/zstd"

	"pipelinedht/httpapi/record"
	"pipelinedht/httpapi/record/lines"
	"pipelinedht/partition"
)

// A backup is a file of lines, compressed by zstd:
//
//	{"event":"backup","format":1,"cluster":"6b28aaaff93e8e9e","partitions":1024,"time":"2026-12-23T16:40:00Z"}
//	{"event":"snapshot","partition":0,"cluster":"6b28aaaff93e8e9e","time":"2026-12-23T16:40:00Z","end":" "}
//	{"key":"users/7","value":"hello","etag":"1797…","modified":"2026-12-17T14:00:00Z"}
//	...
//	{"event":"end","keys":12345,"sha256":"…of all lines before"}
//
// Each partition has the records of one moment. If reading it breaks off, the file has it again from its
// beginning. The incomplete part before is then ignored.
//
// The node adds a blank to the last line of a partition, and "end" announces this. So the file itself shows
// that each partition is complete, even if a proxy has taken a broken connection for the end of an answer.
// Releases before this one announce no end, and their partitions are taken for complete.
//
// POST /db ignores lines with an event. So if necessary it takes a backup without any change:
//
//	zstd -dc FILE | curl ...

const backupFormat = 1

// mark is a line of a backup that does not have a record.
type mark struct {
	Event      string     `json:"event"`
	Format     int        `json:"format,omitempty"`
	Partition  *int       `json:"partition,omitempty"`
	Cluster    string     `json:"cluster,omitempty"`
	Partitions int        `json:"partitions,omitempty"`
	Keys       *int       `json:"keys,omitempty"`
	SHA256     string     `json:"sha256,omitempty"`
	Time       *time.Time `json:"time,omitempty"`
	End        string     `json:"end,omitempty"` // the end of the last line of a snapshot
}

// endsWith reports whether a line may be the last one of the snapshot that m begins.
func (m *mark) endsWith(line []byte) bool {
	return m.Event == "snapshot" && bytes.HasSuffix(line, []byte(m.End+"\n"))
}

// markStart is the beginning of each mark. No record begins with it.
const markStart = `{"event":`

// Backup writes all data of the cluster to w, in the form that OpenBackup reads, and returns the number of
// keys. If a node fails, it goes on through another one. It calls progress after each partition.
func (c *Client) Backup(ctx context.Context, w io.Writer, progress func(partitions, of, keys int)) (keys int, err error) {
	nodes := c.nodesInTurn()
	ring, err := nodes.begin(ctx)
	if err != nil {
		return 0, err
	}
	out, err := newBackupWriter(w)
	if err != nil {
		return 0, err
	}
	now := time.Now().UTC().Truncate(time.Second)
	partitions := ring.Settings.Partitions
	out.mark(&mark{Event: "backup", Format: backupFormat, Cluster: ring.Cluster, Partitions: partitions, Time: &now})
	for p := 0; p < partitions; {
		n, err := nodes.now(ctx).copyPartition(ctx, p, ring.Cluster, out)
		if out.err != nil {
			return 0, out.err
		}
		if err != nil {
			if err = nodes.next(ctx, err); err != nil {
				return 0, err
			}
			continue
		}
		nodes.answered(ctx)
		p++
		keys += n
		progress(p, partitions, keys)
	}
	out.mark(&mark{Event: "end", Keys: &keys, SHA256: hex.EncodeToString(out.sum.Sum(nil))})
	return keys, errors.Join(out.err, out.zstd.Close())
}

// copyPartition writes the node's answer with the records of a partition, and returns the number of keys.
// After an error, a part may be written.
func (c *Client) copyPartition(ctx context.Context, p int, cluster string, out *backupWriter) (keys int, err error) {
	ctx, silence := untilSilent(ctx, answerSilence)
	defer silence.end()
	get := call{method: http.MethodGet, path: "/db", query: "snapshot&partition=" + strconv.Itoa(p)}
	resp, err := c.do(ctx, get)
	if err != nil {
		return 0, err
	}
	defer resp.Body.Close()
	in := bufio.NewReaderSize(resp.Body, 64<<10)
	var m mark
	whole := false // the last line may be the end of the partition
	for read := 0; ; read++ {
		line, err := lines.Read(in)
		if err == io.EOF && len(line) == 0 && whole {
			return read - 1, nil
		}
		if err == nil && read == 0 {
			err = json.Unmarshal(line, &m)
		}
		if err != nil {
			return 0, get.fail(fmt.Errorf("read partition %d: %w", p, err), false)
		}
		if read == 0 && (m.Event != "snapshot" || m.Cluster != cluster) {
			return 0, get.fail(errors.New("the node has joined or left a cluster"), false)
		}
		whole = m.endsWith(line)
		silence.Stop() // the reader of the backup may be slow
		if out.write(line); out.err != nil {
			return 0, out.err
		}
		silence.Reset(answerSilence)
	}
}

// backupWriter writes lines and stores the first error.
type backupWriter struct {
	zstd *zstd.Encoder
	sum  hash.Hash
	err  error
}

func newBackupWriter(w io.Writer) (*backupWriter, error) {
	// Binary values are in base64, which makes them a third longer and has no repetitions. Only this option
	// removes the extra third.
	literals := zstd.WithAllLitEntropyCompression(true)
	z, err := zstd.NewWriter(w, zstd.WithEncoderConcurrency(1), zstd.WithEncoderLevel(zstd.SpeedFastest), literals)
	return &backupWriter{zstd: z, sum: sha256.New()}, err
}

func (b *backupWriter) write(line []byte) {
	if b.err == nil {
		b.sum.Write(line)
		_, b.err = b.zstd.Write(line)
	}
}

func (b *backupWriter) mark(m *mark) {
	line, err := json.Marshal(m)
	b.err = errors.Join(b.err, err)
	b.write(append(line, '\n'))
}

// OpenedBackup is a backup that was read to its end and is complete.
type OpenedBackup struct {
	Cluster string    // the cluster that it was made of
	Time    time.Time // when the backup began
	Keys    int

	file  io.ReadSeeker
	begun []int // how often each partition begins; only the last time is used
}

// ErrDamaged means that a file is not a backup, or was changed since it was written.
var ErrDamaged = errors.New("the file is not a complete backup")

// OpenBackup reads a backup to its end. If it returns ErrDamaged, no data of the file can be trusted.
func OpenBackup(file io.ReadSeeker) (*OpenedBackup, error) {
	b := &OpenedBackup{file: file}
	var snapshot mark // of the partition that is read
	last := 0         // its number
	var keys []int
	var whole []bool
	end, err := b.read(func(line []byte, m *mark) error {
		switch {
		case m.Event == "backup":
			b.Cluster, b.Time, b.begun = m.Cluster, *m.Time, make([]int, m.Partitions)
			keys, whole = make([]int, m.Partitions), make([]bool, m.Partitions)
			return nil
		case m.Event == "snapshot":
			snapshot, last = *m, *m.Partition
			b.begun[last]++
			keys[last] = 0
		default:
			keys[last]++
		}
		whole[last] = snapshot.endsWith(line)
		return nil
	})
	if err != nil {
		return nil, err
	}
	for _, n := range keys {
		b.Keys += n
	}
	if end.Keys == nil || *end.Keys != b.Keys || slices.Contains(whole, false) {
		return nil, fmt.Errorf("%w: it lacks keys", ErrDamaged)
	}
	return b, nil
}

// read calls visit with each line except the last, and returns the last one. m is empty for a record.
func (b *OpenedBackup) read(visit func(line []byte, m *mark) error) (end mark, err error) {
	if _, err := b.file.Seek(0, io.SeekStart); err != nil {
		return end, err
	}
	const window = 8 << 20 // limits the memory, even if the head is damaged
	z, err := zstd.NewReader(b.file, zstd.WithDecoderConcurrency(1), zstd.WithDecoderMaxWindow(window))
	if err != nil {
		return end, err
	}
	defer z.Close()
	in, sum := bufio.NewReaderSize(z, 64<<10), sha256.New()
	for partitions := 0; ; {
		line, err := lines.Read(in)
		switch {
		case err == io.EOF, errors.Is(err, io.ErrUnexpectedEOF):
			return end, fmt.Errorf("%w: it is truncated", ErrDamaged)
		case errors.Is(err, zstd.ErrMagicMismatch):
			return end, fmt.Errorf("%w: dht backup did not write it; for the output of dht export, use dht import", ErrDamaged)
		case err != nil:
			return end, fmt.Errorf("%w: %w", ErrDamaged, err)
		}
		m, err := parseMark(line, partitions)
		if err != nil {
			return end, err
		}
		partitions = max(partitions, m.Partitions)
		if m.Event == "end" {
			if m.SHA256 != hex.EncodeToString(sum.Sum(nil)) {
				return end, fmt.Errorf("%w: its checksum is wrong", ErrDamaged)
			}
			if _, err := in.ReadByte(); err != io.EOF {
				return end, fmt.Errorf("%w: there is data after its end", ErrDamaged)
			}
			return m, nil
		}
		sum.Write(line)
		if err := visit(line, &m); err != nil {
			return end, err
		}
	}
}

// parseMark reads a line of a backup. partitions is the number of partitions, or 0 for the first line. The
// mark is empty for a record.
func parseMark(line []byte, partitions int) (m mark, err error) {
	if bytes.HasPrefix(line, []byte(markStart)) {
		err = json.Unmarshal(line, &m)
	}
	isFirst := partitions == 0
	switch {
	case err != nil:
		return m, fmt.Errorf("%w: %.200s", ErrDamaged, err) // it may repeat the line
	case isFirst && m.Event == "backup" && m.Format > backupFormat:
		return m, fmt.Errorf("the backup has format %d, and this release reads up to %d: use a newer release", m.Format, backupFormat)
	case isFirst != (m.Event == "backup"), isFirst && (m.Partitions < 1 || m.Partitions > partition.MaxPartitions || m.Time == nil),
		m.Event == "snapshot" && (m.Time == nil || m.Partition == nil || *m.Partition < 0 || *m.Partition >= partitions):
		return m, fmt.Errorf("%w: it has an invalid line", ErrDamaged)
	}
	return m, nil
}

// Restoring has the options of Restore.
type Restoring struct {
	Prefix string // of the keys; "" for all
	// Overwrite writes a key even if it has a later version.
	Overwrite bool
	// DryRun only reads the keys from the nodes, and writes nothing.
	DryRun bool
}

// errStop ends the reading of a backup.
var errStop = errors.New("stopped")

// Operations yields the operations that restore the backup. It leaves out values whose time to live has ended
// since the backup. An error is the last item.
func (b *OpenedBackup) Operations(what Restoring) iter.Seq2[record.Operation, error] {
	return func(yield func(record.Operation, error) bool) {
		begun := make([]int, len(b.begun))
		counts := false
		var age time.Duration // of the partition that is read
		_, err := b.read(func(line []byte, m *mark) error {
			if m.Event == "snapshot" {
				p := *m.Partition
				begun[p]++
				counts, age = begun[p] == b.begun[p], max(0, time.Since(*m.Time))
			}
			if m.Event != "" || !counts {
				return nil
			}
			r, err := record.Parse(line)
			if err != nil {
				return err
			}
			if !strings.HasPrefix(r.Key, what.Prefix) || r.TTL != 0 && r.TTL <= age {
				return nil
			}
			o := record.Operation{Record: r, Op: "restore"}
			if o.TTL > 0 {
				o.TTL -= age
			}
			if what.Overwrite {
				o.Op = "put"
			}
			if !yield(o, nil) {
				return errStop
			}
			return nil
		})
		if err != nil && err != errStop {
			yield(record.Operation{}, err)
		}
	}
}

// Restore writes the records of a backup into the cluster, and yields the answer to each key; see Batch. The
// status is 412 if the key has a later value, which stays. In a dry run, the status is 304 if the key is the
// same as in the backup, and 200 if it would be written. If a node fails, another one goes on. An error is
// the last item. The caller may then call Restore again, because records that are restored already stay.
func (c *Client) Restore(ctx context.Context, b *OpenedBackup, what Restoring) iter.Seq2[record.Answer, error] {
	return func(yield func(record.Answer, error) bool) {
		r := restoration{Restoring: what, nodes: c.nodesInTurn(), yield: yield}
		if _, err := r.nodes.begin(ctx); err != nil {
			yield(record.Answer{}, err)
			return
		}
		for o, err := range b.Operations(what) {
			if err != nil {
				yield(record.Answer{}, err)
				return
			}
			r.waiting = append(r.waiting, o)
			r.bytes += len(o.Key) + len(o.Value)
			if (r.bytes >= restoredAtOnce || len(r.waiting) == partLines) && !r.send(ctx) {
				return
			}
		}
		r.send(ctx)
	}
}

// restoredAtOnce is how many bytes Restore sends together. It is small, because the requests of other clients
// wait behind them.
const restoredAtOnce = 128 << 10

// restoration is a Restore under way.
type restoration struct {
	Restoring
	nodes   *nodesInTurn
	yield   func(record.Answer, error) bool
	waiting []record.Operation // without an answer so far
	bytes   int
	again   bool // some were sent before, and may have taken effect
}

// requests yields the operations for the nodes.
func (r *restoration) requests(yield func(record.Operation) bool) {
	for _, o := range r.waiting {
		if r.DryRun {
			o = record.Operation{Op: "get", Record: record.Record{Key: o.Key}}
		}
		if !yield(o) {
			return
		}
	}
}

// send carries out the waiting operations. If the outcome of an operation is unknown, or no node could carry
// it out, send repeats it. This is safe, because restoring a key twice has the same effect as once. It
// returns false if the caller must stop.
func (r *restoration) send(ctx context.Context) bool {
	r.bytes, r.again = 0, false
	for len(r.waiting) > 0 {
		more, err := r.try(ctx)
		if !more {
			return false
		}
		if err == nil {
			continue
		}
		r.again = true
		if err = r.nodes.next(ctx, err); err != nil {
			r.yield(record.Answer{}, err)
			return false
		}
	}
	return true
}

// try sends the waiting operations to the present node, and keeps those that have to be sent again. It
// returns false in more if the caller of Restore does not want more answers.
func (r *restoration) try(ctx context.Context) (more bool, failure error) {
	ctx, silence := untilSilent(ctx, answerSilence)
	defer silence.end()
	var again []record.Operation
	answered := 0
	for a, err := range r.nodes.now(ctx).Batch(ctx, r.requests) {
		silence.Reset(answerSilence)
		if err != nil {
			failure = err
			break
		}
		o := r.waiting[answered]
		answered++
		if a.Status >= http.StatusInternalServerError || a.Status == http.StatusMisdirectedRequest {
			failure = &Error{Request: "POST /db", Status: a.Status, Detail: a.Detail}
			again = append(again, o)
		} else if !r.yield(r.judge(ctx, &o, a), nil) {
			return false, nil
		}
	}
	if answered > len(again) {
		r.nodes.answered(ctx)
	}
	r.waiting = append(again, r.waiting[answered:]...)
	return true, failure
}

// judge returns the answer that the caller of Restore gets for an operation.
func (r *restoration) judge(ctx context.Context, o *record.Operation, a record.Answer) record.Answer {
	switch {
	case r.DryRun && a.Status == http.StatusOK:
		if a.Value = nil; r.Overwrite || a.Version < o.Version {
			break
		}
		if a.Status = http.StatusPreconditionFailed; a.Version == o.Version {
			a.Status = http.StatusNotModified
		}
	case r.again && a.Status == http.StatusPreconditionFailed:
		// The first attempt may have written the later value. If a key was deleted, it gets a new version
		// when it is restored.
		v, err := r.nodes.now(ctx).Get(ctx, o.Key)
		if err == nil && v.Found && bytes.Equal(v.Bytes, o.Value) {
			a.Status, a.Detail = http.StatusOK, ""
		}
	}
	return a
}
