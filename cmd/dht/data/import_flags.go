package data

import (
	"fmt"
	"strings"

	"pipelinedht/cmd/dht/cli"
	"pipelinedht/cmd/dht/importfile"
)

// importFlags are the flags of dht import.
type importFlags struct {
	cli.FlagGroup
	given             importfile.Options
	format, separator string
	dryRun            bool
	output            *cli.OutputFormat
}

func newImportFlags() *importFlags {
	f := &importFlags{FlagGroup: cli.NewFlagGroup("Flags")}
	f.StringVar(&f.given.Key, "key", "", "`FIELD` the column or JSON field that has each row's key")
	f.StringVar(&f.given.KeyPrefix, "key-prefix", "", "`PREFIX` put this in front of every key")
	f.StringVar(&f.given.Value, "value", "", "`FIELD` with --key: store only this field, and not the whole row")
	f.StringVar(&f.format, "format", "", "`FORMAT` records, json, map, csv, tsv or env, if the guess is wrong")
	f.StringVar(&f.separator, "separator", "", "`CHARACTER` between a table's cells, if it is not a comma, semicolon, tab or |")
	f.StringVar(&f.given.Encoding, "encoding", "", "`NAME` of a file that is not Unicode, such as windows-1252")
	f.BoolVar(&f.dryRun, "dry-run", false, "read the whole file and show its first keys, but write nothing")
	f.output = f.OutputFlag()
	return f
}

// options validates the flags.
func (f *importFlags) options() (o importfile.Options, err error) {
	o = f.given
	if o.Value != "" && o.Key == "" {
		return o, fmt.Errorf("%w: --value needs --key", cli.ErrUsage)
	}
	if f.format != "" {
		if o.Format, err = importfile.ParseFormat(f.format); err != nil {
			return o, fmt.Errorf("%w: --format %q: %w", cli.ErrUsage, cli.Truncate(f.format), err)
		}
	}
	if o.Encoding != "" {
		if err := importfile.CheckEncoding(o.Encoding); err != nil {
			return o, fmt.Errorf("%w: --encoding %q: %w", cli.ErrUsage, cli.Truncate(o.Encoding), err)
		}
	}
	switch {
	case f.separator == "":
	case o.Format != "" && o.Format != importfile.CSV && o.Format != importfile.TSV:
		return o, fmt.Errorf("%w: --separator is for tables, and not for --format %s", cli.ErrUsage, o.Format)
	case f.separator == "tab", f.separator == `\t`:
		o.Separator = '\t'
	case len(f.separator) == 1 && !strings.ContainsAny(f.separator, "\"\r\n"):
		o.Separator = f.separator[0]
	default:
		return o, fmt.Errorf("%w: --separator %q: give one ASCII character other than a quote, or the word tab", cli.ErrUsage, cli.Truncate(f.separator))
	}
	return o, nil
}
