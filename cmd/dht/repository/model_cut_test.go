package repository

import (
	"bufio"
	"context"
	"fmt"
	"hash/crc32"
	"io"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"pipelinedht/httpapi/client"
	"pipelinedht/httpapi/record"
	"pipelinedht/httpapi/record/backupfile"
)

// modelCut is a cut of a world's cluster.
type modelCut struct {
	w      *world
	cut    client.Cut
	keys   state
	before state // at the earlier position, or nil

	out   io.Writer
	piece backupfile.Piece // nil unless out is one
}

// open opens a cut, a minute later and after one more write.
func (w *world) open(_ context.Context, o client.CutOptions) (*client.Cut, cutData, error) {
	w.cut.Time = w.cut.Time.Add(time.Minute)
	position := strconv.Itoa(len(w.history))
	w.keys["cut/"+position] = ""
	c := &modelCut{w: w, cut: w.cut, keys: maps.Clone(w.keys)}
	c.cut.Position = position
	w.history = append(w.history, c.keys)
	w.times = append(w.times, c.cut.Time)

	since, err := strconv.Atoi(o.Since)
	switch {
	case err != nil:
	case since < w.voidBefore:
		c.cut.WhyFull = "the position is void"
	default:
		c.before = w.history[since]
	}
	return &c.cut, c, nil
}

func (c *modelCut) Close() {}

func (c *modelCut) Backup(_ context.Context, out io.Writer, _ client.BackupOptions) (int, error) {
	c.before = nil
	return c.writeFile(out, backupfile.FullFormat)
}

func (c *modelCut) Increment(_ context.Context, out io.Writer, _ client.BackupOptions) (int, error) {
	c.piece, _ = out.(backupfile.Piece)
	return c.writeFile(out, backupfile.IncrementFormat)
}

// writeFile gives a piece a quarter of the partitions, so that no test depends on the clock.
func (c *modelCut) writeFile(out io.Writer, format int) (keys int, err error) {
	c.out = out
	if c.w.onRead != nil {
		if err := c.w.onRead(c); err != nil {
			return 0, err
		}
	}
	file, err := backupfile.NewWriter(out)
	if err != nil {
		return 0, err
	}
	file.WriteMarker(&backupfile.Marker{Event: "backup", Format: format, Cluster: c.cut.Cluster, Partitions: c.cut.Partitions, Time: &c.cut.Time})

	room := c.cut.Partitions / 4
	for _, p := range c.w.random.Perm(c.cut.Partitions) {
		switch {
		case c.piece == nil || !c.piece.Lacks(p):
			keys += c.writePartition(file, p, c.before)
		case room > 0:
			room--
			written := c.writePartition(file, p, nil)
			c.piece.Took(p, written)
			keys += written
		}
	}
	return keys, file.Finish(keys)
}

// writePartition writes the changes since before, or a snapshot if that is nil.
func (c *modelCut) writePartition(file *backupfile.Writer, p int, before state) (keys int) {
	isUnlucky := func() bool { return c.w.isUnreliable && c.w.random.IntN(8) == 0 }
	for isLast := false; !isLast; {
		isLast = !isUnlucky()
		event, text := "changes", c.lines(p, before)
		if before != nil && text == "" {
			break
		}
		if before == nil || isUnlucky() {
			event, text = "snapshot", c.lines(p, nil)
			c.w.wholeReads++
		}

		if isLast {
			keys = strings.Count(text, "\n")
			text += " \n"
		} else {
			text = text[:c.w.random.IntN(len(text)+1)]
		}
		fmt.Fprintf(file, `{"event":%q,"partition":%d,"time":%q,"end":" "}%s`, event, p, c.cut.Time.Format(time.RFC3339), text)
		file.EndLine()
	}
	return keys
}

// lines returns how a partition differs from before, with a newline before each line. Each value expires at the end of
// the century.
func (c *modelCut) lines(p int, before state) string {
	var text strings.Builder
	out := bufio.NewWriter(&text)
	all := maps.Clone(c.keys)
	maps.Copy(all, before)
	for _, key := range slices.Sorted(maps.Keys(all)) {
		value, exists := c.keys[key]
		old, existed := before[key]
		switch {
		case int(crc32.ChecksumIEEE([]byte(key)))%c.cut.Partitions != p:
		case !exists:
			out.WriteString("\n{")
			record.WriteMember(out, "key", key)
			out.WriteString(`,"op":"delete"}`)
		case !existed || old != value:
			out.WriteString("\n")
			(&record.Record{Key: key, Value: []byte(value), TTL: endOfCentury.Sub(c.cut.Time)}).Write(out)
		}
	}
	out.Flush()
	return text.String()
}
