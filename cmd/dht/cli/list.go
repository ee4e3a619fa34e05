package cli

import (
	"bufio"
	"context"
	"fmt"
	"iter"
	"net/http"

	"pipelinedht/cmd/dht/term"
	"pipelinedht/httpapi"
	"pipelinedht/httpapi/client"
	"pipelinedht/httpapi/record"
)

// Listing selects the keys and the output format for dht keys, get --prefix and export.
type Listing struct {
	Command string // the command's name, for hints
	Prefix  string
	Range   Range       // not yet percent-decoded
	Encoded EncodedFlag // whether the bounds in Range are percent-encoded
	Values  bool
	Limit   int // maximum number of keys; 0 means no limit
	Format  OutputFormat
}

// List prints the keys of the cluster that l selects.
func (p *Program) List(ctx context.Context, c *client.Client, l Listing) error {
	keys, err := l.Range.decode(l.Encoded)
	if err != nil {
		return err
	}

	printed, err := p.PrintRecords(l, c.List(ctx, client.Listing{
		Prefix: l.Prefix, Start: keys.Start, After: keys.After, Before: keys.Before, Reverse: keys.Reverse,
		Values: l.Values, KeysOnly: l.Format != OutputJSON, Limit: l.Limit,
	}))
	isEmpty := err == nil && printed == 0
	if isEmpty && (keys.Start != "" || keys.After != "" || keys.Before != "") {
		p.Noticef("no key is in this range; --start or --after is its lower bound and --before its upper, and each includes the prefix")
	} else if isEmpty {
		if err := p.RejectGlob(l.Prefix, l.Command); err != nil {
			return err
		}
		p.Noticef("no key starts with %q", Truncate(l.Prefix))
	}
	return WithPrefixHint(err, l.Prefix, l.Command)
}

// WithPrefixHint suggests a prefix if the token lacks the permission to read all keys.
func WithPrefixHint(err error, prefix, command string) error {
	if HTTPStatus(err) == http.StatusForbidden && prefix == "" {
		return fmt.Errorf("%w. Give a prefix that you may read, as in: dht %s --prefix users/", err, command)
	}
	return err
}

// PrintRecords prints a line for each record, up to the limit, and returns how many there were.
func (p *Program) PrintRecords(l Listing, records iter.Seq2[record.Record, error]) (printed int, err error) {
	count := p.NewKeyCounter()
	// Show no progress line if the records themselves go to the terminal.
	count.Progress.Terminal = count.Progress.Terminal && !term.IsTerminal(p.Stdout)
	defer count.Progress.Clear()

	out := bufio.NewWriterSize(p.Stdout, 64<<10)
	for r, err := range records {
		if err != nil {
			out.Flush() // the listing's error is the one to report
			return count.Keys, err
		}

		if l.Format == OutputJSON {
			r.Write(out)
		} else {
			line := httpapi.AppendLine(out.AvailableBuffer(), []byte(r.Key))
			if r.Value != nil {
				line = httpapi.AppendLine(append(line, '\t'), r.Value)
			}
			out.Write(line)
		}
		if err := out.WriteByte('\n'); err != nil { // bufio's errors are sticky, so this covers the writes above
			return count.Keys, err
		}

		count.Add()
		if count.Keys == l.Limit {
			break
		}
	}
	return count.Keys, out.Flush()
}
