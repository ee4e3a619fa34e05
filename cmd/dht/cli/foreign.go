package cli

import (
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"pipelinedht/cmd/internal/shell"
)

// This file suggests dht equivalents for the commands and flags of Redis, etcd and Consul. It only suggests equivalents
// that preserve the original's atomicity and TTL.

// foreignCommands maps commands of Redis, etcd, Consul and other tools to their equivalents here.
var foreignCommands = map[string]string{
	"ttl":       "dht get KEY -o json, which shows the TTL in seconds",
	"pexpire":   "dht expire KEY TIME, with the unit ms after the number",
	"persist":   "dht expire KEY none",
	"getdel":    "dht get KEY --print-version, and then dht del KEY --if-version VERSION",
	"setex":     "dht put KEY VALUE --ttl SECONDS",
	"setnx":     "dht put KEY VALUE --if-absent",
	"mget":      `dht atomic, with a line {"op":"get","key":KEY} for each key`,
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

// foreignAddressFlags are other clients' equivalents of --addr.
var foreignAddressFlags = []string{"host", "port", "p", "endpoints", "http-addr"}

// foreignTokenFlags are other clients' equivalents of DHT_TOKEN.
var foreignTokenFlags = []string{"token", "password", "pass", "user"}

// foreignPrefixFlags are flags that users may try instead of --prefix. Some dht commands do accept -r and --recursive.
var foreignPrefixFlags = []string{"r", "recursive", "recurse", "pattern", "match"}

// shellCommands start the interactive mode of other clients.
var shellCommands = []string{"repl", "shell", "cli", "console", "interactive"}

// redisOptions maps the options of Redis's SET to flags. An option with a unit takes a number.
var redisOptions = map[string]struct{ flag, unit string }{
	"NX": {flag: "if-absent"}, "XX": {flag: "if-present"}, "EX": {"ttl", "s"}, "PX": {"ttl", "ms"},
	"EXAT": {}, "PXAT": {}, "KEEPTTL": {},
}

func isRedisOption(word string) bool {
	_, ok := redisOptions[strings.ToUpper(word)]
	return ok
}

// describeRedisOptions returns a usage error that translates Redis options, such as NX or EX 10, into flags of cmd.
func describeRedisOptions(cmd *cobra.Command, words []string) error {
	line := cmd.Root().Name() + " " + cmd.Use
	for i := 0; i < len(words); i++ {
		name := strings.ToUpper(words[i])
		option := redisOptions[name]
		switch {
		case name == "KEEPTTL":
			return fmt.Errorf(`%q is from Redis. In dht, use "ttl":"keep" in a line of dht atomic`, words[i])
		case cmd.Flags().Lookup(option.flag) == nil:
			return fmt.Errorf("these options are from Redis, and %s has no flag for %q", cmd.CommandPath(), Truncate(words[i]))
		case option.unit == "":
			line += " --" + option.flag
		case i+1 < len(words):
			i++
			line += " --" + option.flag + " " + shell.Quote(Truncate(words[i])+option.unit)
		default:
			line += " --" + option.flag + " TIME"
		}
	}

	return fmt.Errorf("%q is from Redis. In dht, use: %s", words[0], line)
}
