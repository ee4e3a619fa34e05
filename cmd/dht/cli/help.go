package cli

import (
	"fmt"
	"io"
	"regexp"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"pipelinedht/cmd/dht/term"
)

// ExitHelp ends the help of every command.
const ExitHelp = "Exit status: 0 success; 1 error (nothing changed unless the message says so); 2 wrong usage; 3 key not found; " +
	"4 condition failed; 5 outcome unknown (the write may still take effect)."

type helpWriter struct {
	out   io.Writer
	width int // maximum line length
}

// section prints a heading, with indented lines below it.
func (h helpWriter) section(title string, lines ...string) {
	fmt.Fprintf(h.out, "\n%s:\n", term.Wrap(h.width, 0, title))
	for _, line := range lines {
		fmt.Fprintf(h.out, "  %s\n", line)
	}
}

// itemPrefix matches the indentation and marker of a list item or table row: "  - ", "  1. " or "  word  ".
var itemPrefix = regexp.MustCompile(`^ +(- |\d+\. |\S.*?  +)?`)

// text reflows and prints paragraphs. Indented lines are list items or table rows, and get a hanging indent.
func (h helpWriter) text(text string) {
	head, words := "", ""
	flush := func() {
		if words != "" {
			fmt.Fprintln(h.out, head+term.Wrap(h.width, len(head), words))
		}
		head, words = "", ""
	}

	for line := range strings.SplitSeq(text, "\n") {
		item := itemPrefix.FindStringSubmatch(line)
		isParagraph := item == nil
		isContinuation := item != nil && item[1] == ""
		switch {
		case line == "":
			flush()
			fmt.Fprintln(h.out)
			continue
		case isParagraph && head != "", !isParagraph && !isContinuation:
			flush()
		}

		if item != nil {
			line = line[len(item[0]):]
			if head == "" {
				head = item[0]
			}
		}
		words += " " + line
	}
	flush()
}

func printHelp(cmd *cobra.Command, flags []FlagGroup) {
	out := cmd.OutOrStdout()
	h := helpWriter{out, term.TextWidth(out)}
	if cmd.Long != "" {
		h.text(strings.TrimSpace(cmd.Long))
	} else {
		h.text(cmd.Short + ".")
	}

	usage := cmd.UseLine()
	if cmd.HasAvailableSubCommands() {
		usage = cmd.CommandPath() + " COMMAND"
	}
	h.section("Usage", usage)
	if cmd.Aliases != nil {
		h.section("Aliases", strings.Join(cmd.Aliases, ", "))
	}
	if cmd.Example != "" {
		h.section("Examples", strings.Split(cmd.Example, "\n")...)
	}

	h.commands(cmd)
	for _, g := range flags {
		h.flags(g)
	}

	fmt.Fprintln(h.out)
	h.text(ExitHelp)
	if cmd.HasAvailableSubCommands() {
		fmt.Fprintf(h.out, "\nMore about a command: %s COMMAND --help\n", cmd.CommandPath())
	}
}

// commands prints a line for each subcommand of cmd.
func (h helpWriter) commands(cmd *cobra.Command) {
	groups := cmd.Groups()
	if len(groups) == 0 && cmd.HasAvailableSubCommands() {
		groups = []*cobra.Group{{Title: "Commands"}}
	}

	for _, group := range groups {
		var lines []string
		for _, sub := range cmd.Commands() {
			if sub.GroupID == group.ID && sub.IsAvailableCommand() {
				name := fmt.Sprintf("%-11s ", sub.Name())
				lines = append(lines, name+term.Wrap(h.width, len("  "+name), sub.Short))
			}
		}
		h.section(group.Title, lines...)
	}
}

// flagColumn is the width of the help column that shows "--flag VALUE".
const flagColumn = len("--shutdown-timeout TIME")

// flags prints a heading and each flag of a group:
//
//	-p, --port PORT              port for clients and other nodes; 0: any free one (default 9876)
//
// A flag's usage begins with the name of its value in backquotes, unless it is a switch.
func (h helpWriter) flags(g FlagGroup) {
	var lines []string
	g.SortFlags = false
	g.VisitAll(func(f *pflag.Flag) {
		if f.Hidden {
			return
		}

		short := "    "
		if f.Shorthand != "" {
			short = "-" + f.Shorthand + ", "
		}
		value, usage := pflag.UnquoteUsage(f)
		name := strings.TrimSpace("--" + f.Name + " " + value)
		head := fmt.Sprintf("%s%-*s  ", short, flagColumn, name)
		lines = append(lines, head+term.Wrap(h.width, len("  "+head), strings.TrimPrefix(usage, value+" ")+DefaultSuffix(f)))
	})

	if lines != nil {
		h.section(g.title, lines...)
	}
}

// DefaultSuffix returns " (default X)" for a flag, or "" if its default is the zero value.
func DefaultSuffix(f *pflag.Flag) string {
	switch f.DefValue {
	case "", "0", "0s", "[]", "false":
		return ""
	}
	return fmt.Sprintf(" (default %s)", strings.Replace(f.DefValue, "m0s", "m", 1))
}

// helpCommand builds dht help. It shows a command's help, or lists the commands whose help contains a given word.
func helpCommand(p *Program) *cobra.Command {
	return &cobra.Command{
		Use:   "help [COMMAND | WORD]",
		Short: "Show a command's help, or search the help for a word",
		RunE: p.RunE(func(cmd *cobra.Command, args []string) error {
			root := cmd.Root()
			found, rest, err := root.Find(args)
			if err == nil && len(rest) == 0 {
				return found.Help()
			}

			word := strings.ToLower(strings.TrimSuffix(args[0], "s")) // "locks" finds "lock"
			matches := func(sub *cobra.Command) bool {
				return strings.Contains(strings.ToLower(strings.Join([]string{sub.Use, sub.Short, sub.Long}, " ")), word)
			}
			subs := slices.DeleteFunc(slices.Clone(root.Commands()), func(sub *cobra.Command) bool { return !sub.IsAvailableCommand() || !matches(sub) })
			if len(subs) == 0 {
				return fmt.Errorf("%w: %w", ErrUsage, UnknownCommand(root, args[0]))
			}

			for _, sub := range subs {
				fmt.Fprintf(p.Stdout, "dht %-10s %s\n", sub.Name(), sub.Short)
			}
			return nil
		}),
	}
}
