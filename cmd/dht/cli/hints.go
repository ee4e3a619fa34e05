package cli

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"pipelinedht/cmd/internal/shell"
)

// redisOptions maps the options of Redis's SET to the flags of dht put.
var redisOptions = map[string]string{"EX": "--ttl 30s", "PX": "--ttl 30s", "NX": "--if-absent", "XX": "--if-present"}

// foreignCommands maps commands of Redis, etcd, Consul and other tools to their equivalents here.
var foreignCommands = map[string]string{
	"ttl":       "dht get KEY -o json shows the TTL in seconds",
	"pexpire":   "dht expire KEY 30s",
	"persist":   "dht expire KEY none",
	"getdel":    "dht get KEY, and then dht del KEY",
	"setex":     "dht put KEY VALUE --ttl 30s",
	"setnx":     "dht put KEY VALUE --if-absent",
	"mget":      "dht get KEY KEY",
	"mset":      "dht atomic, with a line for each key",
	"multi":     "dht atomic FILE",
	"exec":      "dht atomic FILE",
	"txn":       "dht atomic FILE",
	"hset":      "dht put KEY/FIELD VALUE",
	"hget":      "dht get KEY/FIELD",
	"hgetall":   "dht get --prefix KEY/",
	"incrby":    "dht add KEY N",
	"decr":      "dht add KEY -1",
	"decrby":    "dht add KEY -N",
	"exists":    "dht get KEY: the exit status is 3 if the key has no value",
	"scan":      "dht keys --prefix PREFIX",
	"dbsize":    "dht count",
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

// UnknownCommand returns the error for a name that is not a subcommand of parent, with a suggestion if there is one.
func UnknownCommand(parent *cobra.Command, name string) error {
	text := fmt.Sprintf("there is no command %q", Truncate(name))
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

// closestName returns the name that is closest to a mistyped one, or "" if none is close. cobra offers its edit
// distance only for commands, so the names are wrapped in dummy commands.
func closestName(typed string, names []string) string {
	parent := new(cobra.Command)
	for _, name := range names {
		parent.AddCommand(&cobra.Command{Use: name, Run: func(*cobra.Command, []string) {}})
	}
	for distance := range min(3, len(typed)) {
		parent.SuggestionsMinimumDistance = distance
		if found := parent.SuggestionsFor(typed); len(found) > 0 {
			return found[0]
		}
	}
	return ""
}

// allKeysCommands maps a command to its form for all keys, where that is not the command alone.
var allKeysCommands = map[string]string{"del": "del --all", "get": "get -r ''"}

// withPrefix returns the command line that applies command to the keys with a prefix.
func withPrefix(command, prefix string) string {
	if prefix == "" {
		return "dht " + cmp.Or(allKeysCommands[command], command)
	}
	return "dht " + command + " --prefix " + shell.Quote(prefix)
}

// HintGlob suggests command with a prefix if typed looks like a glob pattern as in Redis. A star is legal in keys,
// so call it only after nothing was found.
func (p *Program) HintGlob(typed, command string) {
	if prefix, _, hasStar := strings.Cut(typed, "*"); hasStar {
		p.Warnf("a star is an ordinary character here. Type: %s", withPrefix(command, prefix))
	}
}

// HintPrefix suggests command with a prefix if a key without a value looks like a pattern or a folder.
func (p *Program) HintPrefix(key, command string) {
	if LooksLikeFolder(key) {
		p.HintOneKey(key, command)
	}
	p.HintGlob(key, command)
}

// LooksLikeFolder reports whether key ends with a usual delimiter, and is no glob pattern.
func LooksLikeFolder(key string) bool {
	return !strings.Contains(key, "*") && (strings.HasSuffix(key, "/") || strings.HasSuffix(key, ":"))
}

// HintOneKey says that command has not taken key for a prefix.
func (p *Program) HintOneKey(key, command string) {
	p.Warnf("%q is one key here. For all keys that start with it, type: %s", Truncate(key), withPrefix(command, key))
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
