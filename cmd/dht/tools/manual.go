package tools

import (
	"bytes"
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"pipelinedht/cmd/dht/cli"
	"pipelinedht/cmd/dht/term"
)

// Manual prints the manual page dht(1): the help of all commands in one page. The packages install it.
func Manual(p *cli.Program) *cobra.Command {
	return &cobra.Command{
		Use:     "manual",
		Short:   "Print the manual page",
		Example: "dht manual | man -l -",
		Args:    cli.Operands(0, 0),
		Hidden:  true,
		RunE: p.RunE(func(cmd *cobra.Command, _ []string) error {
			var page bytes.Buffer
			fmt.Fprintf(&page, ".TH DHT 1 \"\" \"dht %s\"\n.SH NAME\ndht \\- a sharded, replicated key-value store\n", cli.Version())
			writeManual(&page, cmd.Root())
			fmt.Fprintf(&page, ".SH EXIT STATUS\n%s\n", escapeRoff(cli.ExitHelp))
			_, err := page.WriteTo(p.Stdout)
			return err
		}),
	}
}

// writeManual appends the help of cmd and its subcommands to the man page.
func writeManual(page *bytes.Buffer, cmd *cobra.Command) {
	var help bytes.Buffer
	cmd.SetOut(&term.Writer{To: &help}) // wrap as for a terminal
	_ = cmd.Help()                      // writes to memory, so it cannot fail
	text, _, _ := strings.Cut(help.String(), "\nExit status: 0 success")
	fmt.Fprintf(page, ".SH %s\n.in 0\n.nf\n%s\n.fi\n", strings.ToUpper(cmd.CommandPath()), escapeRoff(text))
	for _, sub := range cmd.Commands() {
		if sub.IsAvailableCommand() {
			writeManual(page, sub)
		}
	}
}

// escapeRoff escapes the characters that are markup in a man page.
func escapeRoff(text string) string {
	text = strings.NewReplacer(`\`, `\e`, "-", `\-`, "\n.", "\n\\&.", "\n'", "\n\\&'").Replace("\n" + text)
	return strings.TrimSpace(text)
}
