package main

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"pipelinedht/cmd/internal/shell"
)

// redisOptions are what may stand behind SET KEY VALUE in Redis, and the flags for it.
var redisOptions = map[string]string{"EX": "--ttl 30s", "PX": "--ttl 30s", "NX": "--if-absent", "XX": "--if-present"}

// foreignCommands says what to type here instead of a command of Redis, etcd, Consul or a shell.
var foreignCommands = map[string]string{
	"ttl":       "dht get KEY -o json shows the TTL in seconds",
	"pexpire":   "dht expire KEY 30s",
	"persist":   "dht expire KEY none",
	"getdel":    "dht get KEY, and then dht del KEY",
	"setex":     "dht put KEY VALUE --ttl 30s",
	"setnx":     "dht put KEY VALUE --if-absent",
	"mget":      "dht get KEY KEY",
	"mset":      "dht put KEY VALUE, once for each key",
	"hset":      "dht put KEY/FIELD VALUE",
	"hget":      "dht get KEY/FIELD",
	"hgetall":   "dht get -r KEY/",
	"incrby":    "dht add KEY N",
	"decr":      "dht add KEY -1",
	"decrby":    "dht add KEY -N",
	"exists":    "dht get KEY: the exit status is 3 if the key has no value",
	"scan":      "dht keys PREFIX",
	"dbsize":    "dht keys | wc -l",
	"flushall":  "dht del --all",
	"flushdb":   "dht del --all",
	"ping":      "dht ready",
	"auth":      "DHT_TOKEN=TOKEN in the environment",
	"subscribe": "dht watch KEY",
	"monitor":   "dht watch",
	"save":      "dht backup FILE",
	"snapshot":  "dht backup FILE",
	"member":    "dht status",
	"members":   "dht status",
	"endpoint":  "dht status",
	"kv":        "dht get KEY, dht put KEY VALUE, dht del KEY",
	"start":     "dht serve --data-dir DIR",
	"run":       "dht serve --data-dir DIR",
}

// unknownCommand returns the error for a command that does not exist below parent, with what its user may
// have meant.
func unknownCommand(parent *cobra.Command, name string) error {
	text := fmt.Sprintf("there is no command %q", truncate(name))
	if instead := foreignCommands[strings.ToLower(name)]; instead != "" {
		return fmt.Errorf("%s. Here it is: %s", text, instead)
	}
	var names []string
	for _, cmd := range parent.Commands() {
		if cmd.IsAvailableCommand() {
			names = append(append(names, cmd.Name()), cmd.Aliases...)
		}
	}
	if near := closestName(strings.ToLower(name), names); near != "" {
		text += fmt.Sprintf(": do you mean %s %s?", parent.CommandPath(), near)
	}
	return errors.New(text)
}

// closestName returns the name that is most like a mistyped one; "" if none is. cobra compares names of commands,
// so it gets commands with these names.
func closestName(typed string, names []string) string {
	parent := new(cobra.Command)
	for _, name := range names {
		parent.AddCommand(&cobra.Command{Use: name, Run: func(*cobra.Command, []string) {}})
	}
	for distance := range min(3, len(typed)) {
		parent.SuggestionsMinimumDistance = distance // letters that are wrong
		if found := parent.SuggestionsFor(typed); len(found) > 0 {
			return found[0]
		}
	}
	return ""
}

// emptyPrefixCommands are what to type where a command with an empty prefix is another one.
var emptyPrefixCommands = map[string]string{
	"del -r": "del --all", "get -r": "get -r ''", "watch --prefix": "watch",
	"backup FILE --prefix": "backup FILE", "restore FILE --prefix": "restore FILE",
}

// hintGlob says what to type if a star was meant as a pattern, as in Redis. Keys may have a star, so call
// it only if there is no such key. command takes a prefix.
func (p *program) hintGlob(typed, command string) {
	prefix, _, hasStar := strings.Cut(typed, "*")
	if !hasStar {
		return
	}
	switch {
	case prefix == "":
		command = cmp.Or(emptyPrefixCommands[command], command)
	case strings.HasSuffix(command, "--prefix"): // the value of a flag
		command += " " + shell.Quote(prefix)
	default:
		command += " " + shell.Operand(prefix)
	}
	fmt.Fprintf(&terminalWriter{to: p.stderr}, "dht: a star is an ordinary character here. Type: dht %s\n", command)
}

// hintDashes says how to give a command what begins with '-' and is no flag, if args have such a thing.
func (p *program) hintDashes(cmd *cobra.Command, args []string) {
	_, operands, _ := strings.Cut(cmd.Use, " ")
	dashed := slices.ContainsFunc(args, func(arg string) bool { return strings.HasPrefix(arg, "-") && arg != "-" })
	if dashed && operands != "" && operands[0] != '-' {
		fmt.Fprintf(p.stderr, "put an argument that starts with '-' after '--': %s -- %s\n", cmd.CommandPath(), operands)
	}
}
