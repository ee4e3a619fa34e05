//go:build unix

package serve

import (
	"context"
	"io"
	"log/slog"
	"strings"

	"github.com/spf13/cobra"

	"pipelinedht/cmd/dht/cli"
	"pipelinedht/partition/logsample"
)

// The flag --log-format, and its values.
const (
	logFormatFlag = "log-format"
	logText       = "text"
	logJSON       = "json"
)

// runWithLog makes body the body of dht serve. body gets the destination for the node's logger.
//
// With --log-format json, all else that the command prints becomes JSON too: its first and last line, warnings about
// the environment, and the error that ends it. A log collector would drop or garble other lines.
func runWithLog(p *cli.Program, cmd *cobra.Command, body func(log *asyncWriter) error) {
	checkOperands := cmd.Args
	cmd.Args = func(cmd *cobra.Command, args []string) error {
		return logError(p, cmd, p.Stderr, checkOperands(cmd, args))
	}
	cmd.SetFlagErrorFunc(func(cmd *cobra.Command, err error) error {
		return logError(p, cmd, p.Stderr, cli.DescribeFlagError(cmd, err))
	})

	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		format := func(w io.Writer, _ slog.Level) io.Writer { return w }
		if logsJSON(p, cmd) {
			format = newJSONLines
		}

		output := &logsample.Queue[outputLine]{Write: writeLines}
		p.Flush = output.Flush
		async := func(w io.Writer) *asyncWriter { return &asyncWriter{output, w, format(w, slog.LevelWarn)} }
		log := async(p.Stderr)
		p.Stdout = format(async(p.Stdout), slog.LevelInfo)
		p.Stderr = format(log, slog.LevelWarn)

		run := p.RunE(func(*cobra.Command, []string) error { return body(log) })
		return logError(p, cmd, log, run(cmd, args))
	}
}

// logsJSON reports whether the log is to be JSON. It does not wait until the environment is read, which may print already.
func logsJSON(p *cli.Program, cmd *cobra.Command) bool {
	if flag := cmd.Flags().Lookup(logFormatFlag); flag.Changed {
		return flag.Value.String() == logJSON
	}
	format, _ := p.LookupEnv(cli.EnvName(logFormatFlag))
	return strings.TrimSpace(format) == logJSON
}

// logError writes err to a JSON log, and returns only its exit status. For a text log it leaves err to cli.Program.Run.
func logError(p *cli.Program, cmd *cobra.Command, log io.Writer, err error) error {
	if err == nil || !logsJSON(p, cmd) {
		return err
	}
	slog.New(newJSONHandler(log, nil)).Error(cli.DescribeError(err, false))
	return cli.ExitStatus(p.ExitCode(err))
}

// newJSONHandler returns a handler whose values, except for numbers and booleans, read as in the text log: a
// duration is "1.5s", not a count of nanoseconds. So a log index does not get a field for each field of a struct.
func newJSONHandler(w io.Writer, level slog.Leveler) slog.Handler {
	return slog.NewJSONHandler(w, &slog.HandlerOptions{Level: level, ReplaceAttr: func(_ []string, a slog.Attr) slog.Attr {
		kind := a.Value.Kind()
		if a.Key == slog.TimeKey && kind != slog.KindTime {
			a.Key = "duration" // Raft calls one "time", which would replace the line's timestamp in a parser
		}
		if kind == slog.KindDuration || kind == slog.KindAny {
			a.Value = slog.StringValue(a.Value.String())
		}
		return a
	}})
}

// jsonLines turns each Write of a message such as "dht: peer1 stops\n" into a line of a JSON log.
type jsonLines struct {
	log   *slog.Logger
	level slog.Level
}

func newJSONLines(w io.Writer, level slog.Level) io.Writer {
	return jsonLines{slog.New(newJSONHandler(w, level)), level}
}

func (j jsonLines) Write(message []byte) (int, error) {
	j.log.Log(context.Background(), j.level, strings.TrimSuffix(strings.TrimPrefix(string(message), "dht: "), "\n"))
	return len(message), nil
}
