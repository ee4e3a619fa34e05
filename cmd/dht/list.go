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

// list prints the keys with the prefix args[0], or all keys if args is empty. It serves dht keys, get -r and
// export: command says which, and all but keys print the values too.
func (p *program) list(ctx context.Context, c *client.Client, command string, args []string, encoded encodedFlag, outFormat outputFormat) (err error) {
	l := client.Listing{Values: command != "keys"}
	if len(args) > 0 {
		if l.Prefix, err = encoded.decode(args[0]); err != nil {
			return err
		}
	}
	printed, err := p.printRecords(outFormat, c.List(ctx, l))
	if err == nil && printed == 0 {
		p.noticef("no key starts with %q", truncate(l.Prefix))
		p.hintGlob(l.Prefix, command)
	}
	return withPrefixHint(err, l.Prefix, command)
}

// withPrefixHint suggests a prefix if the token lacks the permission to read all keys.
func withPrefixHint(err error, prefix, command string) error {
	if httpStatus(err) == http.StatusForbidden && prefix == "" {
		return fmt.Errorf("%w. Give a prefix that you may read, as in: dht %s users/", err, command)
	}
	return err
}

// printRecords prints a line for each record, and returns how many there were.
func (p *program) printRecords(outFormat outputFormat, records iter.Seq2[record.Record, error]) (printed int, err error) {
	count := p.newKeyCounter()
	count.progress.terminal = count.progress.terminal && !isTerminal(p.stdout) // the records show the progress
	defer count.progress.clear()
	out := bufio.NewWriter(p.stdout)
	for r, err := range records {
		if err != nil {
			out.Flush() // the listing's error is the one to report
			return count.keys, err
		}
		if outFormat == outputJSON {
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
		count.add()
	}
	return count.keys, out.Flush()
}
