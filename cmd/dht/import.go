package main

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"regexp"
	"unicode"
	"unicode/utf8"

	"github.com/spf13/cobra"

	"pipelinedht/cmd/internal/english"
	"pipelinedht/httpapi/client"
	"pipelinedht/httpapi/record"
	"pipelinedht/httpapi/record/lines"
)

// importer is a run of dht import.
type importer struct {
	in    *bufio.Reader
	count *keyCounter // counts results, and lines that cannot be sent

	linesRead  int
	pending    []int // numbers of the lines that were sent and have no result yet
	lastAcked  int   // number of the last line with a result
	sawInvalid bool  // a line was not a record
	readErr    error
}

// maxKeyBytes is the longest key that any release has stored.
const maxKeyBytes = 64 << 10

// lookaheadBytes is how far an import searches for a record if the first line is not one.
const lookaheadBytes = 64 << 10

// These commands convert users' own JSON and CSV files to records. The help and the errors suggest them.
const (
	convertArrayCommand = `jq -c '.[] | {key: "people/\(.id)", value: tojson}' FILE | dht import -`
	convertLinesCommand = `jq -c '{key: "people/\(.id)", value: tojson}' FILE | dht import -`
	convertCSVCommand   = `python3 -c 'import csv,json;[print(json.dumps({"key": "people/"+row["id"], "value": json.dumps(row)})) ` +
		`for row in csv.DictReader(open("FILE", encoding="utf-8-sig", newline=""))]' | dht import -`
)

func importCommand(p *program) *cobra.Command {
	f := newFlagGroup("Flags")
	outFormat := f.outputFlag()
	return p.clientCommand(&cobra.Command{
		Use:   "import FILE",
		Short: "Write keys from JSON lines, as dht export prints them",
		Long: `Write the keys in FILE into the cluster. If FILE is '-', they come from standard input. Each line is a JSON
object, as dht export prints it. With "op":"delete" it deletes the key.

If a line fails, the command says why and continues. A JSON array, indented JSON and CSV are refused whole. A line has
at most 193 MiB. You can run an interrupted import again.`,
		Example: "dht import users.ndjson\n" +
			"# an array of your own objects, with the field id as the key:\n" + convertArrayCommand + "\n" +
			"# a table (CSV) with the column id:\n" + convertCSVCommand,
		Args: operands(1, 1),
	}, 0, func(ctx context.Context, c *client.Client, args []string) error {
		in, err := p.openInput(args[0], "a record on each line")
		if err != nil {
			return err
		}
		defer in.Close()
		i := &importer{in: bufio.NewReaderSize(in, lookaheadBytes), count: p.newKeyCounter()}
		if i.count.fraction = fractionRead(in); args[0] == "-" {
			i.count.fraction = fractionRead(p.stdin)
		}
		if err := i.rejectCompressed(); err != nil {
			return err
		}
		err = i.run(ctx, c)
		i.count.progress.clear()
		switch {
		case errors.Is(err, record.ErrNotLines):
			return fmt.Errorf("nothing was written: line %d: %w", i.linesRead, err)
		case errors.Is(err, lines.ErrTooLong):
			return fmt.Errorf("line %d: %w. Each record needs a line of its own. %s before it done, %d failed; "+
				"to resume after it: tail -n +%d FILE | dht import -", i.linesRead+1, err,
				english.Count(i.count.keys-i.count.failed, "line", "lines"), i.count.failed, i.linesRead+2)
		case err != nil:
			return fmt.Errorf("%w; all lines up to %d are done: run this again, or resume after them with tail -n +%d",
				err, i.lastAcked, i.lastAcked+1)
		}
		if i.lastAcked == 0 && i.sawInvalid {
			fmt.Fprintf(p.stderr, "dht: to import objects of your own, say what the key is:\n  %s\n", convertLinesCommand)
		}
		done := i.count.keys - i.count.failed
		err = p.print(*outFormat, map[string]int{"done": done, "failed": i.count.failed},
			"%s done, %d failed\n", english.Count(done, "line", "lines"), i.count.failed)
		return errors.Join(err, i.count.err())
	}, f)
}

// rejectCompressed returns an error, with the command to use instead, if the input is compressed.
func (i *importer) rejectCompressed() error {
	for magic, command := range map[string]string{
		"\x28\xb5\x2f\xfd": "dht restore FILE, if dht backup has written it, or zstd -dc FILE | dht import -",
		"\x1f\x8b":         "gzip -dc FILE | dht import -",
	} {
		if start, _ := i.in.Peek(len(magic)); string(start) == magic { // an error means a short file, or recurs on the first read
			return fmt.Errorf("nothing was written: the file is compressed. Use %s", command)
		}
	}
	return nil
}

// rejectOtherFormat is called if the first line is not a record. If the whole file has another format, it returns
// an error that says how to convert it. For a mere title or comment line it returns nil.
func (i *importer) rejectOtherFormat(line []byte, parseErr error) error {
	start, _ := utf8.DecodeRune(bytes.TrimLeft(line, "\uFEFF \t\""))
	switch {
	case errors.Is(parseErr, record.ErrNotLines) && start == '[':
		return fmt.Errorf("%w\nIf its objects have no \"key\" and \"value\", say what the key is:\n  %s", parseErr, convertArrayCommand)
	case errors.Is(parseErr, record.ErrNotLines):
		return parseErr
	case unicode.IsLetter(start) || unicode.IsDigit(start):
		if rest, _ := i.in.Peek(lookaheadBytes); !recordStart.Match(rest) { // a short peek at the end of the file is fine
			return fmt.Errorf("%w\nIf this is a table (CSV), say which column is the key:\n  %s", record.ErrNotLines, convertCSVCommand)
		}
	}
	return nil
}

var recordStart = regexp.MustCompile(`(?m)^[\s\x{FEFF}]*\{`)

// run sends all lines. After an error, the lines after lastAcked were not sent or have an unknown outcome.
func (i *importer) run(ctx context.Context, c *client.Client) error {
	for result, err := range c.Batch(ctx, i.operations) {
		if err != nil {
			return err
		}
		i.lastAcked, i.pending = i.pending[0], i.pending[1:]
		i.count.add()
		if result.Status != http.StatusOK {
			i.count.fail(fmt.Sprint("line ", i.lastAcked), result.Detail)
		}
	}
	return i.readErr
}

// operations parses the input and yields an operation for each record. It counts invalid lines as failures.
func (i *importer) operations(yield func(record.Operation) bool) {
	for i.readErr == nil {
		line, err := lines.Read(i.in)
		if err != nil && err != io.EOF {
			i.readErr = err
			return
		}
		if i.linesRead++; len(bytes.TrimSpace(line)) > 0 {
			op, parseErr := record.ParseOperation(line)
			if isFirst := i.count.keys == 0 && i.lastAcked == 0 && len(i.pending) == 0; isFirst && parseErr != nil {
				i.readErr = i.rejectOtherFormat(line, parseErr)
			}
			switch {
			case i.readErr != nil:
				return
			case len(op.Key) > maxKeyBytes || len(op.Value) > maxValueBytes: // encoding it would take several times its size in memory
				i.count.add()
				i.count.fail(fmt.Sprint("line ", i.linesRead),
					fmt.Sprintf("key of %d bytes, value of %d bytes: no node accepts a record that large", len(op.Key), len(op.Value)))
			case parseErr != nil:
				i.sawInvalid = true
				i.count.add()
				i.count.fail(fmt.Sprint("line ", i.linesRead), parseErr.Error())
			case !op.IsOfNoKey():
				if op.Op == "" && op.Event == "delete" {
					op.Op = "delete"
				}
				i.pending = append(i.pending, i.linesRead)
				if !yield(op) {
					return
				}
			}
		}
		if err == io.EOF {
			return
		}
	}
}
