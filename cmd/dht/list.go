package main

import (
	"bufio"
	"context"
	"fmt"
	"iter"
	"net/http"

	"pipelinedht/httpapi"
	"pipelinedht/httpapi/client"
	"pipelinedht/httpapi/record"
)

// listing is what dht keys, get --prefix or export prints.
type listing struct {
	command string // its name, for hints
	prefix  string
	values  bool
	limit   int // 0: none
	format  outputFormat
}

// list prints the keys of the cluster that l selects.
func (p *program) list(ctx context.Context, c *client.Client, l listing) error {
	printed, err := p.printRecords(l, c.List(ctx, client.Listing{Prefix: l.prefix, Values: l.values}))
	if err == nil && printed == 0 {
		p.noticef("no key starts with %q", truncate(l.prefix))
		p.hintGlob(l.prefix, l.command)
	}
	return withPrefixHint(err, l.prefix, l.command)
}

// withPrefixHint suggests a prefix if the token lacks the permission to read all keys.
func withPrefixHint(err error, prefix, command string) error {
	if httpStatus(err) == http.StatusForbidden && prefix == "" {
		return fmt.Errorf("%w. Give a prefix that you may read, as in: dht %s --prefix users/", err, command)
	}
	return err
}

// printRecords prints a line for each record, up to the limit, and returns how many there were.
func (p *program) printRecords(l listing, records iter.Seq2[record.Record, error]) (printed int, err error) {
	count := p.newKeyCounter()
	count.progress.terminal = count.progress.terminal && !isTerminal(p.stdout) // the records show the progress
	defer count.progress.clear()
	out := bufio.NewWriter(p.stdout)
	for r, err := range records {
		if err != nil {
			out.Flush() // the listing's error is the one to report
			return count.keys, err
		}
		if l.format == outputJSON {
			r.Write(out)
		} else {
			line := httpapi.AppendLine(out.AvailableBuffer(), []byte(r.Key))
			if r.Value != nil {
				line = httpapi.AppendLine(append(line, '\t'), r.Value)
			}
			out.Write(line)
		}
		if err := out.WriteByte('\n'); err != nil { // bufio's errors are sticky, so this covers the writes above
			return count.keys, err
		}
		if count.add(); count.keys == l.limit {
			break
		}
	}
	return count.keys, out.Flush()
}
