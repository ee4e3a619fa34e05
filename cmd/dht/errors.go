package main

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"net/http"
	"regexp"
	"slices"
	"strings"
	"syscall"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"pipelinedht/cmd/internal/shell"
	"pipelinedht/httpapi"
	"pipelinedht/httpapi/client"
)

// describe returns the text of an error for people: what happened, and what to do. A client.Error has the
// request and the status for programs. People see them if they ask for them (--verbose).
func describe(err error, verbose bool) string {
	text := strings.TrimPrefix(err.Error(), errUsage.Error()+": ")
	var failed *client.Error
	var file *fs.PathError
	switch {
	case errors.As(err, &failed):
	case errors.As(err, &file):
		return strings.Replace(text, file.Error(), describeFile(file), 1)
	default:
		return text
	}
	plain := describeFailure(failed)
	if verbose {
		plain += fmt.Sprintf(" [%s", shortened(failed.Request))
		if failed.Status != 0 {
			plain += fmt.Sprintf(": status %d", failed.Status)
		}
		plain += "]"
	}
	return strings.Replace(text, failed.Error(), plain, 1)
}

// describeFile says why a file cannot be used.
func describeFile(e *fs.PathError) string {
	switch {
	case errors.Is(e, fs.ErrNotExist):
		return fmt.Sprintf("there is no file or directory %s", e.Path)
	case errors.Is(e, fs.ErrPermission):
		return fmt.Sprintf("this user has no permission to use %s", e.Path)
	}
	return fmt.Sprintf("cannot %s %s: %v", e.Op, e.Path, e.Err)
}

// describeFailure says why a request failed. The kinds of error that a node writes in front are for programs.
func describeFailure(e *client.Error) string {
	text := strings.TrimPrefix(e.Detail, httpapi.ErrConflict.Error()+": ")
	text = strings.TrimPrefix(text, httpapi.ErrNoPeer.Error()+": ")
	switch {
	case e.Status == 0:
		text = describeConnection(e.Err)
	case e.Status == http.StatusUnauthorized && strings.HasPrefix(text, "send a token"): // with curl, for example
		_, right, _ := strings.Cut(text, ": this needs ")
		text = fmt.Sprintf("this cluster requires a token. Set DHT_TOKEN to one with the permission %s", right)
	case strings.HasPrefix(text, "<"): // a page for browsers
		text = fmt.Sprintf("a proxy responds with %q: give the address of the node itself with --addr", http.StatusText(e.Status))
	case strings.Contains(text, "HTTP request to an HTTPS server"): // Go's server says so
		text = "this node speaks https: write --addr https://HOST:PORT"
	case e.Status == http.StatusRequestEntityTooLarge && strings.HasPrefix(text, "value"):
		text += ". For larger values, start all nodes with --max-value SIZE, up to 32MiB"
	}
	if e.Unknown && !strings.Contains(text, "may have taken effect") {
		text = fmt.Sprintf("%s. The request may have taken effect: read before you retry", strings.TrimSuffix(text, "."))
	}
	return text
}

// describeConnection says why no answer came.
func describeConnection(err error) string {
	var unknownHost *net.DNSError
	var untrusted *tls.CertificateVerificationError
	var dial *net.OpError
	switch {
	case errors.Is(err, syscall.ECONNREFUSED) && errors.As(err, &dial) && dial.Addr != nil:
		return fmt.Sprintf("no node responds at %s. If your cluster has other nodes, name one: --addr HOST:PORT. "+
			"If there was a node, restart it. To bootstrap a new, empty cluster: dht serve", dial.Addr)
	case errors.As(err, &unknownHost) && unknownHost.IsNotFound:
		return fmt.Sprintf("there is no host named %q: check --addr", unknownHost.Name)
	case errors.Is(err, http.ErrSchemeMismatch):
		return "this node speaks http, not https: write --addr http://HOST:PORT"
	case errors.As(err, &untrusted):
		return fmt.Sprintf("the node's certificate is not trusted: %v. Set DHT_CA to the file of the CA that signed it", untrusted.Err)
	case errors.Is(err, context.DeadlineExceeded):
		return "timed out: see 'dht status', or raise --timeout"
	case errors.Is(err, context.Canceled):
		return "interrupted"
	}
	return err.Error()
}

// httpStatus returns the HTTP status that a request failed with; 0 if a node has not refused it.
func httpStatus(err error) int {
	var failed *client.Error
	if errors.As(err, &failed) {
		return failed.Status
	}
	return 0
}

// shortened returns a text of one line that may be long, such as a key, for messages.
func shortened(text string) string {
	const most = 80
	if len(text) <= most {
		return text
	}
	return fmt.Sprintf("%s... (%d bytes)", strings.ToValidUTF8(text[:most], ""), len(text))
}

// operands checks how many operands a command gets. most is -1 if there is no limit. The errors use the names
// that the command's Use has for them.
func operands(least, most int) cobra.PositionalArgs {
	return func(cmd *cobra.Command, args []string) error {
		names := slices.DeleteFunc(strings.Fields(cmd.Use)[1:], func(word string) bool { return word == "--" })
		switch {
		case len(args) < least:
			return fmt.Errorf("%s is missing", strings.TrimSuffix(names[len(args)], "..."))
		case most == 0 && len(args) > 0:
			return fmt.Errorf("unexpected argument %q: %s takes only flags", shortened(args[0]), cmd.CommandPath())
		case most > 0 && len(args) > most && redisOptions[strings.ToUpper(args[most])] != "":
			return fmt.Errorf("%q is from Redis. Here it is: %s %s %s", args[most], cmd.CommandPath(), strings.Join(names, " "),
				redisOptions[strings.ToUpper(args[most])])
		case most > 0 && len(args) > most && names[0] == "FILE" && cmd.Flags().Lookup("prefix") != nil:
			return fmt.Errorf("unexpected argument %q: a prefix is a flag here: %s FILE --prefix %s",
				shortened(args[most]), cmd.CommandPath(), shell.Quote(shortened(args[most])))
		case most > 0 && len(args) > most && slices.Contains(withoutSpaces, strings.Trim(names[0], "[]")):
			return fmt.Errorf("unexpected argument %q: %s takes only %s", shortened(args[most]), cmd.CommandPath(), strings.Join(names, " "))
		case most > 0 && len(args) > most:
			return fmt.Errorf("unexpected argument %q: put quotes around text with spaces", shortened(args[most]))
		}
		return nil
	}
}

// withoutSpaces are the first operands of commands for which quotes never help.
var withoutSpaces = []string{"NAME", "SETTING"}

// addressFlags are the flags for the address in the clients of other stores.
var addressFlags = []string{"host", "port", "p", "endpoints", "http-addr"}

// errFlag marks errors that are surely about a flag, and not about a key that begins with '-'. It has no
// text.
var errFlag = errors.New("")

// describeFlagError says what is wrong with a flag, without the names of Go's functions.
func describeFlagError(cmd *cobra.Command, err error) error {
	var unknown *pflag.NotExistError
	var empty *pflag.ValueRequiredError
	var invalid *pflag.InvalidValueError
	switch {
	case errors.As(err, &unknown) && cmd.Flags().Lookup("addr") != nil && slices.Contains(addressFlags, unknown.GetSpecifiedName()):
		return fmt.Errorf("%wthe address of a node is one flag here: --addr HOST:PORT", errFlag)
	case errors.As(err, &unknown) && cmd.Flags().Lookup("recursive") != nil && unknown.GetSpecifiedName() == "prefix":
		return fmt.Errorf("%w--prefix is -r here: %s -r PREFIX", errFlag, cmd.CommandPath())
	case errors.As(err, &unknown) && strings.HasSuffix(cmd.Use, " [PREFIX]") && unknown.GetSpecifiedName() == "prefix":
		return fmt.Errorf("%wthe prefix needs no flag here: %s PREFIX", errFlag, cmd.CommandPath())
	case errors.As(err, &unknown) && cmd.Flags().Lookup("output") != nil && unknown.GetSpecifiedName() == "json":
		return fmt.Errorf("%w--json is -o json here", errFlag)
	case errors.As(err, &unknown) && len(unknown.GetSpecifiedShortnames()) == 0:
		if name := nearest(unknown.GetSpecifiedName(), flagNames(cmd)); name != "" {
			return fmt.Errorf("%wthere is no flag --%s: do you mean --%s?", errFlag, unknown.GetSpecifiedName(), name)
		}
		return fmt.Errorf("there is no flag --%s", shortened(unknown.GetSpecifiedName()))
	case errors.As(err, &unknown):
		return fmt.Errorf("there is no flag -%s", unknown.GetSpecifiedName())
	case errors.As(err, &empty):
		value, _ := pflag.UnquoteUsage(empty.GetFlag())
		return fmt.Errorf("--%s needs a value: --%[1]s %s", empty.GetFlag().Name, value)
	case errors.As(err, &invalid):
		return fmt.Errorf("%w--%s %w", errFlag, invalid.GetFlag().Name, invalidValue(invalid))
	}
	return err
}

// invalidValue says what a flag takes instead of its value.
func invalidValue(e *pflag.InvalidValueError) error {
	wanted := map[string]string{
		"int": "a whole number", "int64": "a whole number", "uint64": "a whole number", "float64": "a number", "bool": "true or false", "duration": "a duration, such as 30s or 5m",
	}[e.GetFlag().Value.Type()]
	if wanted == "" { // our own types say it themselves
		return fmt.Errorf("%q: %.200s", shortened(e.GetValue()), e.Unwrap())
	}
	return fmt.Errorf("%q: give %s", shortened(e.GetValue()), wanted)
}

func flagNames(cmd *cobra.Command) (names []string) {
	cmd.Flags().VisitAll(func(f *pflag.Flag) {
		if !f.Hidden {
			names = append(names, f.Name)
		}
	})
	return names
}

// exclusiveFlags is what cobra says of flags that exclude each other, with all that were given at the end.
var exclusiveFlags = regexp.MustCompile(`none of the others can be; \[(.*)\] were all set`)

// describeUsage returns err, which cobra has found in a command line, in plain words.
func describeUsage(root *cobra.Command, args []string, err error) error {
	if names := exclusiveFlags.FindStringSubmatch(err.Error()); names != nil {
		return fmt.Errorf("%wgive only one of --%s", errFlag, strings.ReplaceAll(names[1], " ", " and --"))
	}
	if _, _, unknown := root.Find(args); unknown != nil {
		isName := func(arg string) bool { return !strings.HasPrefix(arg, "-") }
		return unknownCommand(root, args[slices.IndexFunc(args, isName)])
	}
	return err
}

// redisOptions are what may stand behind SET KEY VALUE in Redis, and the flags for it.
var redisOptions = map[string]string{"EX": "--ttl 30s", "PX": "--ttl 30s", "NX": "--if-absent", "XX": "--if-present"}

// elsewhere says what to type here instead of a command of Redis, etcd, Consul or a shell.
var elsewhere = map[string]string{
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
	text := fmt.Sprintf("there is no command %q", shortened(name))
	if instead := elsewhere[strings.ToLower(name)]; instead != "" {
		return fmt.Errorf("%s. Here it is: %s", text, instead)
	}
	var names []string
	for _, cmd := range parent.Commands() {
		if cmd.IsAvailableCommand() {
			names = append(append(names, cmd.Name()), cmd.Aliases...)
		}
	}
	if near := nearest(strings.ToLower(name), names); near != "" {
		text += fmt.Sprintf(": do you mean %s %s?", parent.CommandPath(), near)
	}
	return errors.New(text)
}

// nearest returns the name that is most like a mistyped one; "" if none is. cobra compares names of commands,
// so it gets commands with these names.
func nearest(typed string, names []string) string {
	like := new(cobra.Command)
	for _, name := range names {
		like.AddCommand(&cobra.Command{Use: name, Run: func(*cobra.Command, []string) {}})
	}
	for wrong := range min(3, len(typed)) {
		like.SuggestionsMinimumDistance = wrong // letters that are wrong
		if found := like.SuggestionsFor(typed); len(found) > 0 {
			return found[0]
		}
	}
	return ""
}
