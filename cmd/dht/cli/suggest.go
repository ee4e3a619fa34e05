package cli

import (
	"context"
	"embed"
	"fmt"
	"io"
	"net/url"
	"strconv"
	"strings"

	"github.com/spf13/cobra"

	"pipelinedht/cmd/internal/shell"
)

// Cobra's completion scripts pass the command line to eval, and the one for bash inserts a common prefix
// without quotes. So the name of a key could run as a command. Our scripts call "dht __suggest" instead, and
// evaluate nothing. Users save these scripts, so the arguments and the output of that command must stay.

//go:embed shells
var scripts embed.FS

// useOwnScript makes "dht completion SHELL" print our script, if there is one for that shell.
func useOwnScript(cmd *cobra.Command) {
	script, err := scripts.ReadFile("shells/dht." + cmd.Name())
	if err != nil {
		return
	}
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		bare, _ := cmd.Flags().GetBool("no-descriptions") // cobra defines this flag for every shell
		_, err := io.WriteString(cmd.OutOrStdout(), strings.ReplaceAll(string(script), "DESCRIPTIONS", strconv.FormatBool(!bare)))
		return err
	}
}

// suggestCommand builds dht __suggest, which our completion scripts call. It prints the kind of completion (words,
// prefixes or files), and then one candidate per line.
//
//	dht __suggest bash DESCRIPTIONS LINE TAIL COMP_TYPE    TAIL is the end of LINE that readline replaces
//	dht __suggest zsh  DESCRIPTIONS LINE
//	dht __suggest fish DESCRIPTIONS WORD...
func suggestCommand(p *Program) *cobra.Command {
	return &cobra.Command{
		Use:                "__suggest SHELL DESCRIPTIONS LINE...",
		Args:               Operands(3, -1),
		Hidden:             true,
		DisableFlagParsing: true,
		RunE: func(cmd *cobra.Command, args []string) error {
			line := shell.Split(args[2])
			if args[0] == "fish" {
				line = shell.Line{Words: args[2:]}
			}

			kind, candidates := p.suggest(cmd.Context(), line)
			fmt.Fprintln(p.Stdout, kind)
			for _, c := range candidates {
				if args[1] != "true" {
					c.description = ""
				}
				if args[0] == "bash" && len(args) == 5 {
					fmt.Fprintln(p.Stdout, c.forReadline(shell.Split(strings.TrimSuffix(args[2], args[3])), args[4]))
				} else {
					fmt.Fprintln(p.Stdout, strings.TrimSuffix(c.word+"\t"+c.description, "\t"))
				}
			}
			return nil
		},
	}
}

// The kinds of completion candidates. dht __suggest prints the kind first, to tell the shell script how to treat them.
const (
	wholeWords   = "words"
	wordPrefixes = "prefixes" // the shell must not append a space
	fileNames    = "files"    // the shell completes file names itself
)

// candidate is a possible completion of the word being typed.
type candidate struct{ word, description string }

// forReadline returns the text that readline inserts after head. It includes the description if compType (bash's
// COMP_TYPE) shows that readline will only list the candidates.
func (c candidate) forReadline(head shell.Line, compType string) string {
	const onlyLists = "63" // the ASCII code of '?'
	text := head.Continue(strings.TrimPrefix(c.word, head.Last()))
	if compType == onlyLists && c.description != "" {
		return fmt.Sprintf("%-18s (%s)", text, c.description)
	}
	return text
}

// suggest completes the last word of line by running cobra's completion, which knows the commands and flags.
func (p *Program) suggest(ctx context.Context, line shell.Line) (kind string, candidates []candidate) {
	if len(line.Words) < 2 {
		return wholeWords, nil
	}

	var out strings.Builder
	inner := &Program{Commands: p.Commands, Stdout: &out, Stderr: io.Discard, LookupEnv: p.LookupEnv, quotesCandidates: true}
	inner.Run(ctx, append([]string{cobra.ShellCompRequestCmd}, line.Words[1:]...))

	typed := line.Last()
	flag := ""
	if name, _, hasValue := strings.Cut(typed, "="); hasValue && strings.HasPrefix(name, "-") {
		flag = name + "=" // cobra completes only the value
	}

	lines := strings.Split(strings.TrimSpace(out.String()), "\n")
	for _, text := range lines[:len(lines)-1] {
		encoded, description, _ := strings.Cut(text, "\t")
		if word, err := url.PathUnescape(encoded); err == nil && !line.Expands && strings.HasPrefix(flag+word, typed) {
			candidates = append(candidates, candidate{flag + word, description})
		}
	}

	number, _ := strconv.Atoi(strings.TrimPrefix(lines[len(lines)-1], ":")) // an error yields 0, the default directive
	switch directive := cobra.ShellCompDirective(number); {
	case directive&cobra.ShellCompDirectiveNoSpace != 0:
		return wordPrefixes, candidates
	case directive&cobra.ShellCompDirectiveNoFileComp == 0 && candidates == nil:
		return fileNames, nil
	}
	return wholeWords, candidates
}
