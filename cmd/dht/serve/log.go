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

const (
	logFormatFlag = "log-format"
	logText       = "text"
	logJSON       = "json"
)

// runWithLog installs body as the action of dht serve, and passes it the writer for the node's log.
//
// With --log-format json, all other output becomes JSON too: the start and stop lines, warnings about the environment,
// and the final error. A log collector would drop or garble plain lines.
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

// logsJSON reports whether the log format is JSON. It checks DHT_LOG_FORMAT directly, because the normal parsing of the
// environment may already print warnings.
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

// newJSONHandler returns a handler that formats durations and structs as strings, as the text log does. A duration is
// "1.5s" instead of nanoseconds, and a struct does not add each of its fields to the log index.
func newJSONHandler(w io.Writer, level slog.Leveler) slog.Handler {
	return slog.NewJSONHandler(w, &slog.HandlerOptions{Level: level, ReplaceAttr: func(_ []string, a slog.Attr) slog.Attr {
		kind := a.Value.Kind()
		if a.Key == slog.TimeKey && kind != slog.KindTime {
			a.Key = "duration" // Raft logs a duration as "time", which would shadow the line's timestamp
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
