package main

import (
	"bufio"
	"bytes"
	"context"
	"fmt"
	"iter"
	"net/http"

	"github.com/spf13/cobra"

	"pipelinedht/httpapi"
	"pipelinedht/httpapi/client"
	"pipelinedht/httpapi/record"
)

func keysCommand(p *program) *cobra.Command {
	var encoded encodedFlag
	f := newGroup("Flags")
	encoded.addTo(f, "PREFIX")
	local := f.Bool("local", false, "list only the keys for which this node is primary, unordered")
	as := f.output()
	return p.ask(&cobra.Command{
		Use:     "keys [PREFIX]",
		Aliases: []string{"ls"},
		Short:   "List the keys of the cluster, or those with a prefix",
		Long: `List the keys that start with PREFIX, or all keys of the cluster. Each line has one key, in byte
order. Control characters and '%' are percent-encoded. To use such a key, add --encoded to the other command.`,
		Example: `dht keys users/
dht keys users/ -o json`,
		Args: operands(0, 1),
	}, 0, func(ctx context.Context, c *client.Client, args []string) error {
		if !*local {
			return p.list(ctx, c, "keys", args, encoded, *as)
		}
		if len(args) > 0 {
			return fmt.Errorf("%w: --local lists all keys of the node: leave PREFIX out", errUsage)
		}
		_, err := p.printRecords(*as, func(yield func(record.Record, error) bool) {
			for key, err := range c.Keys(ctx) {
				if !yield(record.Record{Key: key}, err) {
					return
				}
			}
		})
		return err
	}, f)
}

// list prints the keys of the cluster that begin with the argument, if there is one. command is for messages.
// Only dht keys lists no values.
func (p *program) list(ctx context.Context, c *client.Client, command string, args []string, encoded encodedFlag, as outputForm) (err error) {
	l := client.Listing{Values: command != "keys"}
	if len(args) > 0 {
		if l.Prefix, err = encoded.decode(args[0]); err != nil {
			return err
		}
	}
	printed, err := p.printRecords(as, c.List(ctx, l))
	if err == nil && printed == 0 {
		p.sayOnTerminal("no key starts with %q", shortened(l.Prefix))
		p.explainStar(l.Prefix, command)
	}
	return advisePrefix(err, l.Prefix, command)
}

// advisePrefix adds advice to the error of a client that may not read all keys.
func advisePrefix(err error, prefix, command string) error {
	if httpStatus(err) == http.StatusForbidden && prefix == "" {
		return fmt.Errorf("%w. Give a prefix that you may read, as in: dht %s users/", err, command)
	}
	return err
}

func countCommand(p *program) *cobra.Command {
	var prefix string
	var encoded encodedFlag
	f := newGroup("Flags")
	f.StringVar(&prefix, "prefix", "", "another way to give `PREFIX`")
	encoded.addTo(f, "PREFIX")
	as := f.output()
	return p.ask(&cobra.Command{
		Use:   "count [PREFIX]",
		Short: "Count the keys of the cluster, or those with a prefix",
		Long: `Print how many keys start with PREFIX, or how many the cluster has. The nodes count their keys and send
none. A key that is written or deleted meanwhile may or may not be counted.`,
		Example: `dht count users/`,
		Args:    operands(0, 1),
	}, 0, func(ctx context.Context, c *client.Client, args []string) (err error) {
		if len(args) > 0 {
			if f.Changed("prefix") {
				return fmt.Errorf("%w: give either PREFIX or --prefix", errUsage)
			}
			prefix = args[0]
		}
		if prefix, err = encoded.decode(prefix); err != nil {
			return err
		}
		keys, err := c.Count(ctx, prefix)
		if err != nil {
			return advisePrefix(err, prefix, "count")
		}
		if keys == 0 {
			p.explainStar(prefix, "count")
		}
		return p.print(*as, map[string]int64{"count": keys}, "%d\n", keys)
	}, f)
}

// printRecords prints a line for each record, and returns how many there were.
func (p *program) printRecords(as outputForm, records iter.Seq2[record.Record, error]) (printed int, err error) {
	count := p.newCounter()
	count.progress.terminal = count.progress.terminal && !isTerminal(p.stdout) // which shows the lines themselves
	defer count.progress.end()
	out := bufio.NewWriter(p.stdout)
	for r, err := range records {
		if err != nil {
			out.Flush() // the listing's error is the one to report
			return count.keys, err
		}
		if as == outputJSON {
			r.Write(out)
		} else {
			line := httpapi.AppendLine(out.AvailableBuffer(), []byte(r.Key))
			if r.Value != nil {
				line = httpapi.AppendLine(append(line, '\t'), r.Value)
			}
			out.Write(line)
		}
		if err := out.WriteByte('\n'); err != nil { // also that of the writes before
			return count.keys, err
		}
		count.add()
	}
	return count.keys, out.Flush()
}

// jsonLine returns a record or an event as a line of JSON.
func jsonLine(r interface{ Write(*bufio.Writer) }) []byte {
	var line bytes.Buffer
	w := bufio.NewWriter(&line)
	r.Write(w)
	w.WriteByte('\n')
	w.Flush() // to memory, which cannot fail
	return line.Bytes()
}

func exportCommand(p *program) *cobra.Command {
	var encoded encodedFlag
	f := newGroup("Flags")
	encoded.addTo(f, "PREFIX")
	return p.ask(&cobra.Command{
		Use:   "export [PREFIX]",
		Short: "Print all keys with their values, for dht import",
		Long: `Print the keys that start with PREFIX, or all keys of the cluster. Each line is a JSON object with a key, its
value, its media type and its remaining TTL. If a key changes meanwhile, you get either the old
or the new value.

To save a whole cluster, use dht backup. It is smaller, and keeps versions.`,
		Example: `dht export users/ > users.ndjson
dht import users.ndjson --addr other:9876`,
		Args: operands(0, 1),
	}, 0, func(ctx context.Context, c *client.Client, args []string) error {
		return p.list(ctx, c, "export", args, encoded, outputJSON)
	}, f)
}

func watchCommand(p *program) *cobra.Command {
	var of client.Watching
	var encoded encodedFlag
	f := newGroup("Flags")
	f.StringVar(&of.Prefix, "prefix", "", "watch all keys that start with `PREFIX`")
	f.StringVar(&of.Since, "since", "", "`ID` resume after this synced event; now: print only new changes")
	encoded.addTo(f, "KEY or PREFIX")
	as := f.output()
	return p.ask(&cobra.Command{
		Use:   "watch [KEY]",
		Short: "Watch a key or a prefix, and print each change",
		Long: `Print the value of KEY, and print it again after each change, until Ctrl-C. Without KEY and --prefix, watch all
keys. If the node stops, the watch resumes on another node.

Each line has the word put, the key and its value, or the word delete and the key, with tabs between them. With
-o json, each line is an event as the node sends it. Then there are also synced and reset events.`,
		Example: `dht watch flags/beta
dht watch --prefix users/ --since now`,
		Args: operands(0, 1),
	}, 0, func(ctx context.Context, c *client.Client, args []string) (err error) {
		if len(args) == 1 && f.Changed("prefix") {
			return fmt.Errorf("%w: give either KEY or --prefix", errUsage)
		}
		if len(args) == 1 {
			of.Prefix = args[0]
		}
		if of.Prefix, err = encoded.decode(of.Prefix); err != nil {
			return err
		}
		c.Waits = p.waits(newProgress(p.stderr))
		printed := false
		for e, err := range c.Watch(ctx, of) {
			switch {
			case ctx.Err() != nil:
				return nil // Ctrl-C is the usual end
			case err != nil:
				return err
			}
			if isAboutKey := e.Kind == record.EventPut || e.Kind == record.EventDelete; isAboutKey && len(args) == 1 && e.Key != of.Prefix {
				continue
			}
			if e.Kind == record.EventSynced && !printed {
				p.sayOnTerminal("waiting for changes, until Ctrl-C")
				p.explainStar(of.Prefix, "watch --prefix")
			}
			printed = true
			if _, err := p.stdout.Write(eventLine(&e, *as)); err != nil {
				return err
			}
		}
		return nil
	}, f)
}

// eventLine returns what is printed of an event.
func eventLine(e *record.Event, as outputForm) []byte {
	if as == outputJSON {
		return jsonLine(e)
	}
	switch e.Kind {
	case record.EventPut:
		line := httpapi.AppendLine([]byte("put\t"), []byte(e.Key))
		return append(httpapi.AppendLine(append(line, '\t'), e.Value), '\n')
	case record.EventDelete:
		return append(httpapi.AppendLine([]byte("delete\t"), []byte(e.Key)), '\n')
	}
	return nil
}
