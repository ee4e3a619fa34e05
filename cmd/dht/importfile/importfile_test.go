package importfile

import (
	"bufio"
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"runtime"
	"strings"
	"testing"
	"testing/iotest"

	"pipelinedht/httpapi/record"
)

func liveHeap() int {
	var stats runtime.MemStats
	runtime.GC()
	runtime.ReadMemStats(&stats)
	return int(stats.HeapAlloc)
}

// The files are only 4 MB each, so the duplicate counter's run length is scaled down to match.
func TestMemoryDoesNotGrowWithTheFile(t *testing.T) {
	const rows, maxGrowth = 40_000, 1 << 20
	padding := strings.Repeat("x", 80)
	for format, c := range map[Format]struct{ key, start, row, end string }{
		Records: {"", "", `{"key":"%d","value":"%s"}` + "\n", ""},
		JSON:    {"id", "[", `{"id":%d,"n":"%s"},`, "]"},
		Map:     {"", "{", `"%d":"%s",`, "}"},
		CSV:     {"id", "id,n\n", "%d,%s\n", ""},
		Env:     {"", "", "K%d=%s\n", ""},
	} {
		in, pipe := io.Pipe()
		defer in.Close()
		go func() {
			out := bufio.NewWriter(pipe)
			out.WriteString(c.start)
			for i := range rows {
				fmt.Fprintf(out, c.row, i%(rows-3), padding)
			}
			out.WriteString(c.end)
			pipe.CloseWithError(out.Flush())
		}()

		before, count := liveHeap(), 0
		s, d := must(Open(in, Options{Key: c.key})), NewDuplicates()
		defer d.Close()
		d.runLength = 4096

		err := s.Each(func(row Row) error {
			d.Add(row.Op.Key)
			if count++; count%(rows/2) == 0 {
				if growth := liveHeap() - before; growth > maxGrowth {
					t.Errorf("%s: %d bytes after %d rows", format, growth, count)
				}
			}
			return row.Err
		})
		if duplicates := must(d.Count()); err != nil || s.Format != format || count != rows || duplicates != 3 {
			t.Errorf("%s: got %d rows of %s, %d duplicates, %v", format, count, s.Format, duplicates, err)
		}
	}
}

// releasedRows returns what earlier releases import from a text, in the form of describe.
func releasedRows(text []byte) (rows []string) {
	isFirst := true
	for line := range bytes.Lines(text) {
		if len(bytes.TrimSpace(line)) == 0 {
			continue
		}
		op, err := record.ParseOperation(line)
		if isFirst && errors.Is(err, record.ErrNotLines) {
			return nil
		}
		if isFirst = false; err == nil && !op.IsOfNoKey() {
			rows = append(rows, fmt.Sprintf("%s=%s", op.Key, op.Value))
		}
	}
	return rows
}

func FuzzReaders(f *testing.F) {
	for _, text := range []string{
		"title\n{\"key\":\"a\",\"value\":\"1\"}\n{\"key\":2,\"value\":[1],\"ttl\":\"3s\"}", `[{"id":1,"n":{"a":"\u00e9\""}},]`, `{"a":"1","b":null}`,
		`{"users":[{"id":"a"}]}`, "sep=;\r\nid;n\r\n1;\"a\"\"\r\nb\"\r\n", "key,value,ttl\na,1,5", "\xff\xfei\x00d\x00\n\x001\x00",
		"export A=\"x\\n\ny\" # c\nB='", compress("gzip", "id\n1"),
	} {
		f.Add([]byte(text), uint8(0), false)
		f.Add([]byte(text), uint8(0), true)
	}

	formats := []Format{"", Records, JSON, Map, CSV, TSV, Env}
	f.Fuzz(func(t *testing.T, text []byte, format uint8, hasKey bool) {
		o := Options{Format: formats[int(format)%len(formats)]}
		if hasKey {
			o.Key = "id"
		}

		got := read(string(text), o)
		if bytewise := describe(o, func(o Options) (*Source, error) { return Open(iotest.OneByteReader(bytes.NewReader(text)), o) }); bytewise != got {
			t.Fatalf("got %q, but byte by byte %q", got, bytewise)
		}

		s, err := Open(bytes.NewReader(text), o)
		if err == nil {
			defer s.Close()
			_ = s.Each(func(row Row) error {
				if hasKey && row.Err == nil && (row.Op.Key == "" || !json.Valid(row.Op.Value)) {
					t.Errorf("got the key %q and the value %q", row.Op.Key, row.Op.Value)
				}
				return nil
			})
		}

		if !hasKey && o.Format == "" {
			for _, row := range releasedRows(text) {
				if !strings.Contains(got, row) {
					t.Errorf("earlier releases import %q, but got %q", row, got)
				}
			}
		}
	})
}
