package cli

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"pipelinedht/cmd/internal/shell"
)

// UnknownCommand returns the error for a name that is not a subcommand of parent, with a suggestion if there is one.
func UnknownCommand(parent *cobra.Command, name string) error {
	text := fmt.Sprintf("there is no command %q", Truncate(name))
	if instead := foreignCommands[strings.ToLower(name)]; instead != "" {
		return fmt.Errorf("%s. In dht, use: %s", text, instead)
	}
	if slices.Contains(shellCommands, strings.ToLower(name)) {
		return fmt.Errorf("%s: dht has no interactive mode. Each node serves a web console at /ui", text)
	}

	var names []string
	for _, cmd := range parent.Commands() {
		if cmd.IsAvailableCommand() {
			names = append(append(names, cmd.Name()), cmd.Aliases...)
		}
	}
	if near := closestName(name, names); near != "" {
		text += fmt.Sprintf(": do you mean %s %s?", parent.CommandPath(), near)
	}
	return errors.New(text)
}

// allKeysCommands lists the commands that need an extra flag to operate on all keys.
var allKeysCommands = map[string]string{"del": "del --all", "get": "get -r " + shell.Quote("")}

// flagsToKeep returns the user's --addr, --at and --dry-run flags, which a suggested command line must repeat. Without
// them, the suggestion could go to another cluster, restore another point, or turn a dry run into a write.
func flagsToKeep(flags *pflag.FlagSet) (text string) {
	for _, name := range []string{"addr", "at"} {
		if flags.Changed(name) {
			text += " --" + name + " " + shell.Quote(flags.Lookup(name).Value.String())
		}
	}
	isDryRun, _ := flags.GetBool("dry-run") // false if the command has no such flag
	if isDryRun {
		text += " --dry-run"
	}
	return text
}

// Advice returns a command line to suggest to the user, including the current --addr, --at and --dry-run flags.
func (p *Program) Advice(command, operands string) string {
	return strings.TrimSpace("dht " + command + p.keptFlags + " " + operands)
}

// withPrefix returns the command line that applies command to the keys with a prefix.
func (p *Program) withPrefix(command, prefix string) string {
	if prefix == "" {
		return p.Advice(cmp.Or(allKeysCommands[command], command), "")
	}
	return p.Advice(command+" --prefix "+shell.Quote(prefix), "")
}

// RejectGlob returns an error if a prefix looks like a Redis glob pattern, because the command would otherwise report
// success for keys that it has missed. A star is legal in keys, so call RejectGlob only if the prefix matched nothing.
//
// With --encoded, a prefix is written as dht keys prints keys, so its star is literal. That lets a script accept that such a
// prefix is empty.
func (p *Program) RejectGlob(prefix, command string) error {
	advice := p.globAdvice(prefix, command)
	switch {
	case advice == "", p.encoded != nil && p.encoded.Value.String() == "true":
		return nil
	case p.encoded == nil:
		return fmt.Errorf("no key starts with %q, and %s", Truncate(prefix), advice)
	}
	return fmt.Errorf("no key starts with %q. If the star is literal, percent-encode the prefix and add --encoded; %s", Truncate(prefix), advice)
}

// HintGlob is like RejectGlob, but only warns.
func (p *Program) HintGlob(typed, command string) {
	if advice := p.globAdvice(typed, command); advice != "" {
		p.Warnf("%s", advice)
	}
}

// globAdvice says what to use instead of a glob pattern. It returns "" if typed has no star.
func (p *Program) globAdvice(typed, command string) string {
	prefix, rest, hasStar := strings.Cut(typed, "*")
	switch {
	case !hasStar:
		return ""
	case rest == "":
		return "* is not a wildcard. To select keys by prefix, run: " + p.withPrefix(command, prefix)
	}
	// The star is not at the end. Do not suggest --prefix, which would match more keys than the pattern: the command
	// may delete them.
	return "* is not a wildcard, and keys can be selected only by prefix. For other patterns, filter the output of dht keys"
}

// HintPrefix suggests --prefix if a missing key looks like a glob pattern or a folder.
func (p *Program) HintPrefix(key, command string) {
	if LooksLikeFolder(key) {
		p.HintOneKey(key, command)
	}
	p.HintGlob(key, command)
}

// LooksLikeFolder reports whether key ends with "/" or ":" and is not a glob pattern.
func LooksLikeFolder(key string) bool {
	return !strings.Contains(key, "*") && (strings.HasSuffix(key, "/") || strings.HasSuffix(key, ":"))
}

// HintOneKey warns that command treated key as a single key, and shows how to use it as a prefix.
func (p *Program) HintOneKey(key, command string) {
	p.Warnf("%q is treated as one key. For all keys that start with it, run: %s", Truncate(key), p.withPrefix(command, key))
}

// hintDashes explains "--" if an argument starts with '-' and may have been meant as an operand.
func (p *Program) hintDashes(cmd *cobra.Command, args []string) {
	_, operands, _ := strings.Cut(cmd.Use, " ")
	dashed := slices.ContainsFunc(args, func(arg string) bool { return strings.HasPrefix(arg, "-") && arg != "-" })
	if !dashed || operands == "" || operands[0] == '-' {
		return
	}
	if !strings.Contains(operands, " -- ") {
		operands = "-- " + operands
	}
	fmt.Fprintf(p.Stderr, "put an argument that starts with '-' after '--': %s %s\n", cmd.CommandPath(), operands)
}
