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
	// Conditions of a write.
	absent, present bool
	version         uint64
}

func newKeyFlags(writes bool) *keyFlags {
	f := &keyFlags{flagGroup: newGroup("Flags")}
	f.encoded.addTo(f.flagGroup, "KEY")
	if writes {
		f.BoolVar(&f.absent, "if-absent", false, "only if the key has no value")
		f.BoolVar(&f.present, "if-present", false, "only if the key has a value")
		f.Uint64Var(&f.version, "if-version", 0,
			"`VERSION` compare-and-swap: only if the value has this version; see --print-version")
	}
	return f
}

// addTo gives cmd the flags, when all of them are defined.
func (f *keyFlags) addTo(cmd *cobra.Command, p *program) {
	addGroups(cmd, f.flagGroup, f.node.group(answerTimeout))
	p.complete(cmd, &f.node)
	if f.Lookup("if-absent") != nil {
		cmd.MarkFlagsMutuallyExclusive("if-absent", "if-present", "if-version")
	}
}

// ask completes a command that asks a node about one key. body is what the command does, with the operands
// behind the key.
func (f *keyFlags) ask(
	p *program, cmd *cobra.Command, body func(ctx context.Context, c *client.Client, key string, rest []string) error,
) *cobra.Command {
	return p.ask(cmd, answerTimeout, func(ctx context.Context, c *client.Client, args []string) error {
		key, err := f.key(args[0])
		if err != nil {
			return err
		}
		return body(ctx, c, key, args[1:])
	}, f.flagGroup)
}

// key returns the key that arg names. It checks the conditions, too.
func (f *keyFlags) key(arg string) (string, error) {
	if version := f.Lookup("if-version"); version != nil && version.Changed && f.version == 0 {
		return "", fmt.Errorf("%w: --if-version 0: no value has this version; for a key without a value, use --if-absent", errUsage)
	}
	key, err := f.encoded.decode(arg)
	if err == nil && key == "" {
		err = fmt.Errorf("%w: the key is empty", errUsage)
	}
	return key, err
}

// keys returns the keys that args name.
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
	return client.Condition{IfAbsent: f.absent, IfPresent: f.present, IfVersion: client.Version(f.version)}
}

// missing reports that key has no value, with the exit status for it.
func (p *program) missing(key string) error {
	fmt.Fprintf(p.stderr, "dht: the key %q has no value\n", shortened(key))
	p.explainStar(key, "get -r")
	return exitStatus(exitMissing)
}
