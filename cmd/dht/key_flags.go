package main

import (
	"context"
	"fmt"

	"github.com/spf13/cobra"

	"pipelinedht/httpapi/client"
)

// keyFlags are the flags of the commands that get, put or delete keys.
type keyFlags struct {
	flagGroup
	node    remote
	encoded encodedFlag
	retry   retryFlags
	// Conditions of a conditional write.
	ifAbsent, ifPresent bool
	ifVersion           uint64
}

func newKeyFlags(writes bool) *keyFlags {
	f := &keyFlags{flagGroup: newFlagGroup("Flags")}
	f.encoded.addTo(f.flagGroup, "KEY")
	if writes {
		f.BoolVar(&f.ifAbsent, "if-absent", false, "only if the key has no value")
		f.BoolVar(&f.ifPresent, "if-present", false, "only if the key has a value")
		f.Uint64Var(&f.ifVersion, "if-version", 0,
			"`VERSION` compare-and-swap: only if the value has this version; see --print-version")
		f.retry.addTo(f.flagGroup)
	}
	return f
}

// addTo adds the flags to cmd. Call it after defining the command's own.
func (f *keyFlags) addTo(cmd *cobra.Command, p *program) {
	addFlagGroups(cmd, f.flagGroup, f.node.flags(defaultTimeout))
	p.registerCompletion(cmd, &f.node)
	if f.Lookup("if-absent") != nil {
		cmd.MarkFlagsMutuallyExclusive("if-absent", "if-present", "if-version")
	}
}

// keyCommand is clientCommand for a command whose first operand is a key. body gets the decoded key and the
// remaining operands.
func (f *keyFlags) keyCommand(
	p *program, cmd *cobra.Command, body func(ctx context.Context, c *client.Client, key string, rest []string) error,
) *cobra.Command {
	return p.clientCommand(cmd, defaultTimeout, func(ctx context.Context, c *client.Client, args []string) error {
		key, err := f.key(args[0])
		if err != nil {
			return err
		}
		return body(ctx, c, key, args[1:])
	}, f.flagGroup)
}

// key decodes and validates a key operand. It also validates --if-version.
func (f *keyFlags) key(arg string) (string, error) {
	if version := f.Lookup("if-version"); version != nil && version.Changed && f.ifVersion == 0 {
		return "", fmt.Errorf("%w: --if-version 0: no value has this version; for a key without a value, use --if-absent", errUsage)
	}
	key, err := f.encoded.decode(arg)
	if err == nil && key == "" {
		err = fmt.Errorf("%w: the key is empty", errUsage)
	}
	return key, err
}

// keys calls key for each operand.
func (f *keyFlags) keys(args []string) ([]string, error) {
	var keys []string
	for _, arg := range args {
		key, err := f.key(arg)
		if err != nil {
			return nil, err
		}
		keys = append(keys, key)
	}
	return keys, nil
}

func (f *keyFlags) condition() client.Condition {
	return client.Condition{IfAbsent: f.ifAbsent, IfPresent: f.ifPresent, IfVersion: client.Version(f.ifVersion)}
}

// reportMissing reports that key has no value, with the exit status for it. command is the one to suggest if key
// looks like a prefix.
func (p *program) reportMissing(key, command string) error {
	fmt.Fprintf(p.stderr, "dht: the key %q has no value\n", truncate(key))
	p.hintPrefix(key, command)
	return exitStatus(exitNotFound)
}
