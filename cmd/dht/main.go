// Command dht runs a node of the key-value store (dht serve) and is its command-line client (all other commands).
//
// Each command is in the file of its name: get.go, put.go, join.go, raft_recover.go. They share:
//
//	main                                the command tree and the exit statuses
//	flags, flag_types                   flag groups and flag values
//	key_flags, prefix_flag, retry_flags the flags of the commands for keys
//	environment                         DHT_* variables
//	remote, node_choice                 --addr, --timeout, the client for them, and which node it asks
//	errors, usage, hints                error messages, and suggestions of what to type instead
//	output, list, status_view           results as text or JSON
//	terminal, progress                  escaping, prompts and progress bars
//	help, completion, suggest, shells/  help and shell completion
//	platform_unix, platform_windows     what differs between operating systems
//
// The process of a node is set up by serve_flags, deprecated_flags, signals, crash, async_output and systemd.
// dht lock runs its command by supervise_* and process_tree_*.
// Package loadgen is the engine of dht bench, and package lincheck that of dht verify.
package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"strings"

	"github.com/spf13/cobra"

	"pipelinedht/httpapi/client"
)

// Exit statuses, for scripts.
const (
	exitOK              = 0
	exitError           = 1 // failure; nothing took effect except what the message names
	exitUsage           = 2 // the command line is wrong
	exitNotFound        = 3 // the key has no value
	exitConditionFailed = 4 // the condition of a write did not hold
	exitUnknownOutcome  = 5 // the write may or may not have taken effect
)

// program is one invocation of dht, with its streams and environment. Tests supply their own.
type program struct {
	stdin     io.Reader
	stdout    io.Writer
	stderr    io.Writer
	lookupEnv func(name string) (value string, ok bool)
	output    *asyncOutput // set by dht serve; other commands write synchronously

	parsed           bool // the command line was accepted, so later errors are usage errors only if marked
	quotesCandidates bool // completions go to one of our scripts, which quote any word
}

func main() {
	abortOnCrash()
	setUpProcess()
	p := &program{stdin: os.Stdin, stdout: os.Stdout, stderr: os.Stderr, lookupEnv: os.LookupEnv}
	if isTerminal(os.Stdin) {
		p.stdin = &terminalReader{os.Stdin}
	}
	if isTerminal(os.Stdout) {
		p.stdout = &terminalWriter{to: os.Stdout}
	}
	if isTerminal(os.Stderr) {
		p.stderr = &terminalWriter{to: os.Stderr}
	}
	os.Exit(p.run(context.Background(), os.Args[1:]))
}

// run executes one command line, prints its error, if any, and returns the exit status.
func (p *program) run(ctx context.Context, args []string) int {
	root := p.root()
	args = escapeNegativeNumber(root, args)
	root.SetArgs(args)
	cmd, err := rejectFlagAsValue(root, args)
	if err == nil {
		cmd, err = root.ExecuteContextC(ctx)
	}
	if p.output != nil {
		defer p.output.flush()
	}
	if err == nil {
		return exitOK
	}
	var printed exitStatus
	if errors.As(err, &printed) {
		return int(printed)
	}
	if !p.parsed {
		err = describeUsageError(root, args, err)
	}
	verbose, _ := cmd.Flags().GetBool("verbose") // not every command has it
	text := describeError(err, verbose)
	if errors.Is(err, client.ErrUnknown) {
		text = adviseRerun(cmd, text)
	}
	if isTerminal(p.stderr) && len(text) > 2*helpWidth { // a long message that lists several remedies
		text = strings.ReplaceAll(text, "; ", "\n  ")
	}
	fmt.Fprintln(&terminalWriter{to: p.stderr}, "dht:", text)
	status := p.exitCode(err)
	if status == exitUsage {
		if cmd.Runnable() {
			fmt.Fprintln(p.stderr, "usage:", cmd.UseLine())
		}
		if isAboutFlag := errors.Is(err, errFlag) || p.parsed && strings.HasPrefix(text, "--"); !isAboutFlag {
			p.hintDashes(cmd, args)
		}
		fmt.Fprintf(p.stderr, "try '%s --help'\n", cmd.CommandPath())
	}
	return status
}

// exitStatus is an error that only sets the exit status. Any message has been printed already.
type exitStatus int

func (e exitStatus) Error() string { return fmt.Sprintf("exit status %d", int(e)) }

func (p *program) exitCode(err error) int {
	switch {
	case !p.parsed, errors.Is(err, errUsage):
		return exitUsage
	case errors.Is(err, client.ErrCondition):
		return exitConditionFailed
	case errors.Is(err, client.ErrUnknown):
		return exitUnknownOutcome
	}
	return exitError
}

func init() { cobra.EnableCommandSorting = false } // the help lists commands as root adds them, the common ones first

// keysGroup is the title and ID of the commands that read or write keys.
const keysGroup = "Keys"

// root builds the command tree.
func (p *program) root() *cobra.Command {
	root := &cobra.Command{
		Use: "dht",
		Long: `A sharded, replicated key-value store with an HTTP API. dht runs a node, and is also its command-line client.

Start with: dht serve --data-dir data`,
		Version:       version(),
		SilenceErrors: true,
		SilenceUsage:  true,
	}
	root.SetIn(p.stdin)
	root.SetOut(p.stdout)
	root.SetErr(p.stderr)
	root.SetHelpFunc(func(cmd *cobra.Command, _ []string) { printHelp(cmd, nil) })
	root.SetHelpCommand(helpCommand(p))
	root.SetFlagErrorFunc(describeFlagError)
	root.SetVersionTemplate("dht {{.Version}}\n") // of dht --version
	root.SetCompletionCommandGroupID("Tools")
	root.SetHelpCommandGroupID("Tools")
	serve := serveCommand(p)
	addDeprecatedFlags(serve.Flags())
	for _, group := range []struct {
		title    string
		commands []*cobra.Command
	}{
		{keysGroup, []*cobra.Command{getCommand(p), putCommand(p), addCommand(p), expireCommand(p), delCommand(p), keysCommand(p), countCommand(p),
			atomicCommand(p), watchCommand(p), lockCommand(p), exportCommand(p), importCommand(p)}},
		{"Cluster", []*cobra.Command{serve, statusCommand(p), topCommand(p), joinCommand(p), leaveCommand(p), forgetCommand(p),
			configCommand(p), peersCommand(p), whereCommand(p), readyCommand(p), tokenCommand(p), backupCommand(p), restoreCommand(p),
			raftCommand(p), ringCommand(p)}},
		{"Tools", []*cobra.Command{benchCommand(p), verifyCommand(p), versionCommand(p), manualCommand(p), pauseCommand(p), suggestCommand(p)}},
	} {
		root.AddGroup(&cobra.Group{ID: group.title, Title: group.title})
		for _, cmd := range group.commands {
			cmd.GroupID = group.title
			root.AddCommand(cmd)
		}
	}
	setupCompletion(root)
	return root
}

// runE wraps the body of a command for cobra. It first completes the parsing of the command line: it rejects empty
// flags, reads the environment and warns of deprecated flags.
func (p *program) runE(body func(cmd *cobra.Command, args []string) error) func(*cobra.Command, []string) error {
	return func(cmd *cobra.Command, args []string) error {
		if err := rejectEmptyFlags(cmd.Flags()); err != nil {
			return err
		}
		if err := p.readEnvironment(cmd.Flags()); err != nil {
			return err
		}
		p.parsed = true
		p.warnDeprecatedFlags(cmd.Flags())
		p.warnRepeatedPrefix(cmd)
		return body(cmd, args)
	}
}
