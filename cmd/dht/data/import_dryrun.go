package data

import (
	"cmp"
	"context"
	"fmt"

	"pipelinedht/cmd/dht/cli"
	"pipelinedht/cmd/dht/importfile"
	"pipelinedht/cmd/dht/term"
	"pipelinedht/httpapi/record"
	"pipelinedht/partition/kv"
)

// dryRun reads all rows, and prints the first few. It needs no node.
func (i *importer) dryRun(ctx context.Context, output cli.OutputFormat) error {
	const maxShown = 5
	return i.eachRow(ctx, func(row *importfile.Row) error {
		err := checkWithoutNode(&row.Op)
		i.countResult(row.Position, err)
		if err == nil && output == cli.OutputText && i.count.Keys-i.count.Failed <= maxShown {
			i.count.Progress.Clear()
			if _, err := fmt.Fprintln(i.p.Stdout, previewOf(&row.Op)); err != nil {
				return err
			}
		}
		return ctx.Err()
	})
}

// checkWithoutNode validates the key, TTL and media type locally. Only a node can check conditions, permissions and
// --max-value.
func checkWithoutNode(op *record.Operation) error {
	isPut := op.Op == "" || op.Op == "put"
	isNew := op.Op == "add" || (isPut && op.Version == 0)
	return cmp.Or(kv.CheckKey(op.Key, isNew), kv.CheckTTL(op.TTL), kv.CheckMediaType(op.Type))
}

func previewOf(op *record.Operation) string {
	show := func(text string) string {
		text = cli.Truncate(text)
		if text == "" || !term.IsSafe(text) {
			return fmt.Sprintf("%q", text)
		}
		return text
	}
	if op.Op != "" && op.Op != "put" {
		return fmt.Sprintf("%s\t(%s)", show(op.Key), show(op.Op))
	}
	return show(op.Key) + "\t" + show(string(op.Value))
}
