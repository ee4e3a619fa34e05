package keys

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"strconv"
	"strings"

	"github.com/spf13/cobra"

	"pipelinedht/cmd/dht/cli"
	"pipelinedht/cmd/dht/importfile"
	"pipelinedht/httpapi/client"
	"pipelinedht/httpapi/record"
)

// maxTransactionBytes is the largest transaction that a node accepts.
const maxTransactionBytes = 1 << 20

func Atomic(p *cli.Program) *cobra.Command {
	var node cli.Remote
	var retry retryFlags
	flags := cli.NewFlagGroup("Flags")
	retry.addKeyFlag(flags)

	cmd := &cobra.Command{
		Use:   "atomic [FILE]",
		Short: "Run a transaction on several keys",
		Long: `Run the operations in FILE, or on standard input, as one transaction: either all take effect, or none does. Give the
operations as JSON objects, one per line or in an array. The command prints one result line for each. A transaction can
have up to 128 operations, each on a different key. Their fields are:

  op             put (the default), delete, add, get, or check, which only tests a condition
  key, value     the key, and its value as a string or any JSON; use key64 and value64 for base64
  if-match       require the key to have this version, which is "absent" if it is missing; "*" requires it to exist
  if-none-match  "*" requires the key not to exist
  by, min, max   for add: the increment, and the bounds of the sum
  ttl            time to live, such as 30 or "15m"; "keep" leaves the expiry unchanged
  type           the value's media type

If a condition or bound fails, nothing changes, the error names the line, and the exit status is 4.

If a node fails, the command retries without applying the transaction twice. Running the command again starts a new
transaction, unless both runs have the same --idempotency-key.`,
		Example: `dht atomic transfer.jsonl
echo '{"op":"add","key":"anna","by":-30,"min":0}
      {"op":"add","key":"bert","by":30}' | dht atomic`,
		Args: cli.Operands(0, 1),
	}
	cli.AddFlagGroups(cmd, flags, node.Flags(cli.DefaultTimeout))

	cmd.RunE = p.RunE(func(cmd *cobra.Command, args []string) error {
		file := "-"
		if len(args) > 0 {
			file = args[0]
		}
		t, err := readTransaction(p, file) // read before --timeout starts, because the user may be typing
		if err != nil {
			return fmt.Errorf("nothing was changed: %w", err)
		}

		return p.Connect(cmd, &node, cli.KeysScope, func(ctx context.Context, c *client.Client) error {
			return t.commit(retry.apply(ctx, c), c, p.Stdout)
		})
	})
	return cmd
}

// transaction is the input of dht atomic.
type transaction struct {
	operations []record.Operation
	lines      []int // each operation's line in the input; a node's numbering ignores empty lines
}

func readTransaction(p *cli.Program, file string) (*transaction, error) {
	in, err := p.OpenInput(file, "an operation on each line")
	if err != nil {
		return nil, err
	}
	defer in.Close()

	text, err := io.ReadAll(io.LimitReader(in, maxTransactionBytes+1))
	if err != nil {
		return nil, err
	}
	if len(text) > maxTransactionBytes {
		return nil, fmt.Errorf("a transaction may have at most %d MiB: store large values under new keys first, "+
			"and let the transaction refer to them", maxTransactionBytes>>20)
	}

	var t transaction
	if err := importfile.EachRecord(text, p.Warnf, t.add); err != nil {
		return nil, err
	}
	if len(t.operations) == 0 { // an earlier command in the pipeline may have failed
		return nil, errors.New(`the transaction is empty: give lines such as {"key":"k","value":"v"}`)
	}
	return &t, nil
}

// add appends a parsed operation. It rejects mistakes in the original text that the node could not detect, because the
// client re-encodes the operation.
func (t *transaction) add(line int, text []byte, op record.Operation) error {
	isBlindWrite := op.Op != "get" && op.Op != "check" && op.IfMatch == "" && op.IfNoneMatch == ""
	switch {
	case op.IsOfNoKey(), op.IsPrefix:
		return errors.New(`the line has no "key"`)
	case record.HasEmptyCondition(text): // probably an unset shell variable
		return record.ErrEmptyCondition
	case isBlindWrite && op.Version == 0 && record.HasETag(text):
		return errors.New(`"etag" is not a condition: put the version into "if-match"`)
	}

	t.operations = append(t.operations, op)
	t.lines = append(t.lines, line)
	return nil
}

// commit runs the transaction and prints any results. A failed condition also produces results.
func (t *transaction) commit(ctx context.Context, c *client.Client, stdout io.Writer) error {
	results, err := c.Atomic(ctx, t.operations)
	if reqErr, ok := errors.AsType[*client.Error](err); ok {
		t.renumber(reqErr)
	}

	out := bufio.NewWriter(stdout)
	for i, result := range results {
		if result.Line != 0 {
			result.Line = t.lines[i]
		}
		result.Write(out)
		out.WriteByte('\n')
	}
	if printErr := out.Flush(); printErr != nil && err == nil {
		return fmt.Errorf("the transaction has taken effect, but %w", printErr)
	}
	return err
}

// renumber replaces the operation's index in a node's error message with its line number in the input.
func (t *transaction) renumber(e *client.Error) {
	if e.Line < 1 || e.Line > len(t.lines) {
		return
	}
	e.Detail = strings.Replace(e.Detail, strconv.Itoa(e.Line), strconv.Itoa(t.lines[e.Line-1]), 1)
}
