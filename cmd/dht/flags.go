package main

import (
	"errors"
	"fmt"
	"net"
	"net/url"
	"os"
	"regexp"
	"strconv"
	"strings"
	"time"
	"unicode"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"pipelinedht/cmd/internal/node"
	"pipelinedht/httpapi"
)

// flagGroup is a part of a command's flags, under a heading of its own in the help.
type flagGroup struct {
	title string
	*pflag.FlagSet
}

func newGroup(title string) flagGroup {
	return flagGroup{title, pflag.NewFlagSet(title, pflag.ContinueOnError)}
}

// addGroups gives cmd the flags of all groups, and a help that shows them in that order.
func addGroups(cmd *cobra.Command, groups ...flagGroup) {
	for _, g := range groups {
		cmd.Flags().AddFlagSet(g.FlagSet)
	}
	if cmd.Flags().Lookup("output") != nil {
		forms := cobra.FixedCompletions([]string{string(outputText), string(outputJSON)}, cobra.ShellCompDirectiveNoFileComp)
		_ = cmd.RegisterFlagCompletionFunc("output", forms) // fails only for a flag that does not exist
	}
	cmd.SetHelpFunc(func(cmd *cobra.Command, _ []string) { printHelp(cmd, groups) })
}

// refuseEmpty refuses flags with an empty value, as in --data-dir "$DIR" if DIR is not set. The node would
// keep its data in memory. With an empty --join it would begin a cluster of its own. And dht put with an
// empty --file would take the value from standard input.
func refuseEmpty(flags *pflag.FlagSet) error {
	var empty []error
	flags.Visit(func(f *pflag.Flag) {
		if value := f.Value.String(); value == "" || value == "[]" {
			empty = append(empty, fmt.Errorf("--%s is empty: give a value, or leave the flag out", f.Name))
		}
	})
	if empty != nil {
		return fmt.Errorf("%w: %w", errUsage, errors.Join(empty...))
	}
	return nil
}

// size is a flag's number of bytes: 4096, 64KiB or 64k, 16MiB or 16Mi, 1TiB. MB is refused, because
// it has two meanings: a million bytes, and 1024 times 1024.
type size int

// sizeUnits are the suffixes with which sizes are printed, the largest first.
var sizeUnits = []struct {
	suffix string
	bytes  int
}{{"GiB", 1 << 30}, {"MiB", 1 << 20}, {"KiB", 1 << 10}}

// maxSize keeps a size times its unit within an int.
const maxSize = 1 << 50

// sizeText matches a number, the first letter of its unit, and the rest of the unit.
var sizeText = regexp.MustCompile(`^(\d+) ?(?:B|([KMGTkmgt])([iI]?[bB]?))?$`)

// String implements pflag.Value.
func (s *size) String() string {
	for _, unit := range sizeUnits {
		if n := int(*s); n != 0 && n%unit.bytes == 0 {
			return strconv.Itoa(n/unit.bytes) + unit.suffix
		}
	}
	return strconv.Itoa(int(*s))
}

// Set implements pflag.Value.
func (s *size) Set(text string) error {
	parts := sizeText.FindStringSubmatch(text)
	if parts == nil {
		return errors.New("not a size: give a number of bytes, or one such as 64KiB, 16MiB, 1GiB")
	}
	unit, shift := strings.ToUpper(parts[2]), 0
	if unit != "" {
		shift = 10 * (1 + strings.Index("KMGT", unit))
	}
	if strings.EqualFold(parts[3], "B") {
		return fmt.Errorf("%sB may be decimal or binary: write %s%[1]siB", unit, parts[1])
	}
	n, err := strconv.ParseUint(parts[1], 10, 64)
	if err != nil || n > uint64(maxSize)>>shift {
		return errors.New("too large: give at most 1024TiB")
	}
	*s = size(n << shift)
	return nil
}

// Type implements pflag.Value.
func (s *size) Type() string { return "size" }

// byteRate is a size per second. It may be written 50MiB/s.
type byteRate struct{ *size }

// Set implements pflag.Value.
func (r byteRate) Set(text string) error { return r.size.Set(strings.TrimSuffix(text, "/s")) }

// timeToLive is a flag with what DHT-TTL may have over HTTP.
type timeToLive time.Duration

// String implements pflag.Value.
func (t *timeToLive) String() string { return time.Duration(*t).String() }

// Set implements pflag.Value.
func (t *timeToLive) Set(text string) error {
	ttl, err := httpapi.ParseTTL(text)
	*t = timeToLive(ttl)
	return err
}

// Type implements pflag.Value.
func (t *timeToLive) Type() string { return "time" }

// outputForm is the flag -o.
type outputForm string

const (
	outputText outputForm = "text"
	outputJSON outputForm = "json"
)

// output adds that flag to a group.
func (g flagGroup) output() *outputForm {
	o := outputText
	g.VarP(&o, "output", "o", "`FORM` output format: text or json")
	return &o
}

// String implements pflag.Value.
func (o *outputForm) String() string { return string(*o) }

// Set implements pflag.Value.
func (o *outputForm) Set(text string) error {
	if *o = outputForm(text); *o != outputText && *o != outputJSON {
		return errors.New("neither text nor json")
	}
	return nil
}

// Type implements pflag.Value.
func (o *outputForm) Type() string { return "form" }

// encodedFlag is the flag --encoded: what names a key, or how keys begin, is percent-encoded.
type encodedFlag bool

func (e *encodedFlag) addTo(g flagGroup, what string) {
	g.BoolVar((*bool)(e), "encoded", false, what+" is percent-encoded, as 'dht keys' prints keys")
}

// decode returns the key or prefix that text stands for.
func (e encodedFlag) decode(text string) (string, error) {
	if !e {
		return text, nil
	}
	decoded, err := url.PathUnescape(text)
	if err != nil {
		return "", fmt.Errorf("%w: %q is not percent-encoded: %w", errUsage, shortened(text), err)
	}
	return decoded, nil
}

// list is a flag with several names or addresses. It may be repeated.
type list struct {
	entries []string
	given   bool // else entries are the default
}

// String implements pflag.Value.
func (l *list) String() string { return "[" + strings.Join(l.entries, ",") + "]" }

// Set implements pflag.Value.
func (l *list) Set(text string) error {
	if !l.given {
		l.entries, l.given = nil, true
	}
	l.entries = append(l.entries, entriesOf(text)...)
	return nil
}

// Type implements pflag.Value.
func (l *list) Type() string { return "stringSlice" }

// entriesOf splits a list as people write it, or save it in a file: "a:1, b:2", or an entry on each line.
func entriesOf(text string) []string {
	return strings.FieldsFunc(text, func(r rune) bool {
		const byteOrderMark = '\uFEFF'
		return unicode.IsSpace(r) || strings.ContainsRune(`,;"`, r) || r == byteOrderMark
	})
}

// inEnvironment marks a flag that is also read from the environment.
const inEnvironment = "environment"

// variable returns the name that a flag has in the environment: --data-dir is DHT_DATA_DIR.
func variable(flag string) string {
	return "DHT_" + strings.ToUpper(strings.ReplaceAll(flag, "-", "_"))
}

// fromEnvironment lets users set all flags of the group in the environment, too.
func (g flagGroup) fromEnvironment() {
	g.VisitAll(func(f *pflag.Flag) { f.Annotations = map[string][]string{inEnvironment: nil} })
}

// readEnvironment sets the flags that the command line did not. An empty variable counts as none.
func (p *program) readEnvironment(flags *pflag.FlagSet) error {
	var first error
	flags.VisitAll(func(f *pflag.Flag) {
		_, offered := f.Annotations[inEnvironment]
		if !offered || f.Changed || first != nil {
			return
		}
		value, _ := p.lookup(variable(f.Name))
		if f.Name == "addr" && value == "" {
			value = p.ownAddress()
		}
		if value == "" || f.Name == "port" && strings.HasPrefix(value, "tcp://") {
			return // Kubernetes sets DHT_PORT=tcp://10.96.0.1:9876 in each container where there is a service named dht
		}
		if value = p.cleaned(f, value); value == "" {
			return
		}
		if err := flags.Set(f.Name, value); err != nil {
			var invalid *pflag.InvalidValueError
			errors.As(err, &invalid)
			first = fmt.Errorf("%w%s %w", errFlag, variable(f.Name), invalidValue(invalid))
		}
	})
	return first
}

// cleaned returns the value of a variable without what a file may leave around it: the CR of Windows, spaces,
// and a byte-order mark.
//
// Earlier releases took paths as they are, and kept quotes, which "docker run --env-file" passes on. What
// worked then still counts, and the user is told.
func (p *program) cleaned(f *pflag.Flag, value string) string {
	trimmed := strings.TrimSpace(value)
	if f.Value.Type() != "string" || f.Name == "addr" || trimmed == "" {
		return strings.TrimPrefix(trimmed, "\uFEFF")
	}
	// A mark stays, because it may be a part of a name or a secret.
	if f.Name == "secret" || f.Name != "data-dir" && !exists(value) {
		value = trimmed
	}
	if trimmed != value || len(value) > 1 && strings.ContainsRune(`"'`, rune(value[0])) && value[0] == value[len(value)-1] {
		fmt.Fprintf(p.stderr, "dht: the quotes or spaces around %s count as part of its value: remove them if that is a mistake\n", variable(f.Name))
	}
	return value
}

func exists(path string) bool {
	_, err := os.Stat(path)
	return err == nil
}

// ownAddress returns the address of the node that shares the environment of this command, as in a container.
// The health check of the image gives no --addr. The address is "" if DHT_PORT does not name the port. Port 0
// stands for any free port.
func (p *program) ownAddress() string {
	port, _ := p.lookup(variable("port"))
	port = strings.TrimSpace(port)
	if number, err := strconv.ParseUint(port, 10, 16); err != nil || number == 0 {
		return ""
	}
	return net.JoinHostPort(node.DefaultHost, port)
}
