// Package importfile reads the files that dht import takes, and turns them into operations. It streams: memory
// depends on the longest row, and not on the size of the file. It knows no node. It is implementation, and not
// offered to other programs.
//
// A file passes three stages:
//
//	compression.go  gzip, zstd, bzip2, xz, zip
//	encoding.go     UTF-16 and legacy encodings to UTF-8
//	detect.go       chooses one of the readers by the start of the text, never by the file's name
//
// The readers are records.go (JSON lines), json.go, table.go (CSV and TSV), env.go and folder.go.
//
// No guess is silent (P15 in ARCHITECTURE.md).
// Each reader takes the plain reading, by a rule that stands at the top of detect.go,
// detect_object.go, header.go or env.go. If a second reading fits too and would store something else, a message names
// its flag: a warning where a release has imported such files rightly, and an error otherwise. What is left out or
// changed is counted in a Tally. roundtrip_test.go checks this on random files.
//
// There are two kinds of error. A bad row has Row.Err, and reading continues. If the rest of the file cannot be
// trusted, as after a quote that is not closed, reading ends with an error.
package importfile

import (
	"bufio"
	"bytes"
	"errors"
	"fmt"
	"io"

	"pipelinedht/httpapi/record"
)

// Position is where a row starts.
type Position struct {
	File string // within a folder
	Line int    // from 1; 0 if the row is the whole file
}

// String returns the position for a message.
func (p Position) String() string {
	switch {
	case p.File == "":
		return fmt.Sprint("line ", p.Line)
	case p.Line == 0:
		return fmt.Sprintf("%q", p.File)
	}
	return fmt.Sprintf("%q, line %d", p.File, p.Line)
}

// Row is an operation, or the reason why a part of the file yields none. Its value is valid until the next row.
type Row struct {
	Position
	Op  record.Operation
	Err error
}

// Source is an opened file or folder.
type Source struct {
	Format Format
	// Plain means that the file was neither compressed nor transcoded, so other programs count the same lines.
	Plain bool
	Tally Tally // complete when Each has returned

	rows   func(emit func(Row) error) error
	prefix string
	close  func()
}

// reader reads one format. It passes each row to emit, and returns the first error of emit.
type reader func(in *bufio.Reader, o *Options, emit func(Row) error) error

// headBytes is how much of the text decides its format. If the structure breaks within it, nothing is imported.
const headBytes = 256 << 10

// head is the start of a text.
type head struct {
	text  []byte
	whole bool // nothing follows
}

// Open detects the format of in. If the file is ambiguous or cannot be read, the error says what to do.
func Open(in io.Reader, o Options) (*Source, error) {
	o.report = newReport(newTally(), o.Note)
	return open(in, o)
}

func open(in io.Reader, o Options) (_ *Source, err error) {
	unpacked, err := decompress(in, o.report)
	if err != nil {
		return nil, err
	}
	defer func() {
		if err != nil {
			unpacked.close()
		}
	}()

	decoded, transcoded, err := decode(unpacked.Reader, &o)
	if err != nil {
		return nil, err
	}
	start, text, err := peek(decoded, headBytes)
	if err != nil {
		return nil, err
	}
	if unpacked.compressed && bytes.HasPrefix(start, []byte(`{"event":"backup"`)) {
		return nil, errors.New("the file is a backup: use dht restore FILE, which checks it and keeps its versions")
	}

	h := head{text: start, whole: len(start) < headBytes}
	format, read, err := detect(h, &o)
	if err == nil {
		err = o.checkFormat(format)
	}
	if err == nil && format != Records { // each record stands alone, so a bad one does not keep the others out
		err = precheck(h, read, &o)
	}
	if err != nil {
		return nil, err
	}

	return &Source{
		Format: format, Plain: !unpacked.compressed && !transcoded, Tally: o.tally, prefix: o.KeyPrefix, close: unpacked.close,
		rows: func(emit func(Row) error) error {
			return read(bufio.NewReaderSize(text, h.bufferSize()), &o, func(row Row) error {
				reportUnixTime(&row, &o)
				return emit(row)
			})
		},
	}, nil
}

// errEndOfHead is the error of reading past a head that is not the whole text.
var errEndOfHead = errors.New("end of the head")

// bufferSize is small for a small text, because a folder may have many.
func (h head) bufferSize() int { return min(len(h.text)+1, 64<<10) }

func (h head) reader() *bufio.Reader {
	if h.whole {
		return bufio.NewReaderSize(bytes.NewReader(h.text), h.bufferSize())
	}
	return bufio.NewReader(io.MultiReader(bytes.NewReader(h.text), failingReader{errEndOfHead}))
}

type failingReader struct{ err error }

// Read implements io.Reader.
func (r failingReader) Read([]byte) (int, error) { return 0, r.err }

// precheck reads the head, so that a wrong encoding or a broken structure is found before anything is written.
func precheck(h head, read reader, o *Options) error {
	var warnings []string
	trial := o.trial()
	trial.note = func(text string) { warnings = append(warnings, text) }
	err := read(h.reader(), trial, func(row Row) error {
		if errors.Is(row.Err, errNotUTF8) {
			return lineErrorf(row.Line, "%w", row.Err)
		}
		return nil
	})
	if err == nil || errors.Is(err, errEndOfHead) {
		return nil
	}

	for _, text := range warnings { // a wrong guess further up may be the cause
		err = fmt.Errorf("%w. Note that %s", err, text)
	}
	return err
}

// peek returns the first n bytes of in, or all if it has fewer, and a reader of all its bytes. Unlike
// bufio.Reader.Peek it remembers the end, which a terminal reports only once.
func peek(in io.Reader, n int64) (start []byte, all io.Reader, err error) {
	start, err = io.ReadAll(io.LimitReader(in, n))
	if int64(len(start)) < n {
		return start, bytes.NewReader(start), err
	}
	return start, io.MultiReader(bytes.NewReader(start), in), err
}

// Each calls emit for each row, and returns the first error of emit or of reading. Call it once.
func (s *Source) Each(emit func(Row) error) error {
	return s.rows(func(row Row) error {
		if row.Op.Key != "" { // a prefix must not hide that a key is missing
			row.Op.Key = s.prefix + row.Op.Key
		}
		return emit(row)
	})
}

// Close frees the decompressor. It does not close the input.
func (s *Source) Close() { s.close() }

func lineErrorf(line int, format string, args ...any) error {
	return fmt.Errorf("line %d: %w", line, fmt.Errorf(format, args...))
}

// MaxValueBytes is the largest value that any node accepts.
const MaxValueBytes = 32 << 20

// maxRowBytes bounds the content of a row, so that a quote that is not closed cannot exhaust memory.
const maxRowBytes = MaxValueBytes + 1<<20
