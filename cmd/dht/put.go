package main

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"mime"
	"path/filepath"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"pipelinedht/httpapi/client"
)

// maxValueBytes is the upper limit of a node's --max-value. A primary buffers up to 32 MiB of unreplicated writes, and
// must be able to send them in one message (host.maxPartitionBytes).
const maxValueBytes = 32 << 20

func putCommand(p *program) *cobra.Command {
	f := newKeyFlags(true)
	var file, mediaType string
	var ttl ttlFlag
	var version bool
	f.StringVarP(&file, "file", "f", "", "`FILE` read the value from this file; -: standard input")
	f.Var(&ttl, "ttl", "`TIME` time to live, such as 30s, 24h or 7d; without it, the value does not expire")
	f.StringVar(&mediaType, "type", "", "`TYPE` media type of the value, such as text/plain; readers get it as Content-Type")
	f.BoolVar(&version, "print-version", false, "print the value's new version on standard error, for --if-version")
	cmd := &cobra.Command{
		Use:     "put KEY [VALUE]",
		Aliases: []string{"set"},
		Short:   "Set the value of a key",
		Long: `Set the value of a key to VALUE, or to the content of --file. With neither, the value is standard input, byte for
byte.

With --file, KEY defaults to the file's name, and the file's extension sets the media type. For compare-and-swap, use
--if-version.`,
		Example: `dht put users/7 Ada
dht put photos/7 -f ada.png
dht put session/7 anna --ttl 30m`,
		Args: func(cmd *cobra.Command, args []string) error {
			if len(args) == 0 && file != "" && file != "-" {
				args = []string{filepath.Base(file)}
			}
			return operands(1, 2)(cmd, args)
		},
	}
	f.addTo(cmd, p)
	cmd.RunE = p.runE(func(cmd *cobra.Command, args []string) error {
		if len(args) == 0 {
			args, f.encoded = []string{filepath.Base(file)}, false
			p.noticef("the key is %q", args[0])
		}
		key, err := f.key(args[0])
		if err != nil {
			return err
		}
		mediaType = cmp.Or(mediaType, mime.TypeByExtension(filepath.Ext(file)))
		value, err := p.readValue(args[1:], file)
		if err != nil {
			return err
		}
		return p.connect(cmd, &f.node, func(ctx context.Context, c *client.Client) error {
			ctx = f.retry.apply(ctx, c)
			v, err := c.Put(ctx, key, value, client.PutOptions{Condition: f.condition(), MediaType: mediaType, TTL: time.Duration(ttl)})
			if err == nil && version {
				fmt.Fprintln(p.stderr, v)
			}
			return err
		})
	})
	return cmd
}

// rejectFlagAsValue finds the command that args name, and rejects a put with a flag in the place of VALUE. In
// "dht put k $V", a V of -f/etc/hostname would store that file, and -h would store nothing. A flag that takes the
// next argument is allowed there, as in "dht put k --file f", because a value is never two arguments.
func rejectFlagAsValue(root *cobra.Command, args []string) (*cobra.Command, error) {
	cmd, args, err := root.Find(args)
	if err != nil || cmd.Name() != "put" {
		return cmd, nil // Execute reports the error
	}
	flags := cmd.Flags()
	flags.SetInterspersed(false) // stop parsing at KEY
	defer flags.SetInterspersed(true)
	value := ""
	if err := flags.Parse(args); err == nil && flags.ArgsLenAtDash() < 0 {
		value = flags.Arg(1)
	}
	escaped := value == "--" && flags.NArg() > 2 // the value follows "--"
	if len(value) < 2 || value[0] != '-' || escaped || takesValue(flags, value) {
		return cmd, nil
	}
	if name, _, hasValue := strings.Cut(value, "="); hasValue {
		value = name + "=..." // it may be a token
	}
	return cmd, fmt.Errorf("VALUE %q looks like a flag: put flags before KEY", truncate(value))
}

// readValue returns the value to put: the operand if there is one, else the content of file or standard input.
func (p *program) readValue(arg []string, file string) ([]byte, error) {
	switch {
	case len(arg) > 0 && file != "":
		return nil, fmt.Errorf("%w: give the value as an argument or with --file, not both", errUsage)
	case len(arg) > 0:
		if arg[0] == "-" && isPipe(p.stdin) {
			fmt.Fprintln(p.stderr, "dht: the value is '-', and the pipe is not read: to store standard input, leave VALUE out")
		}
		return []byte(arg[0]), nil
	}
	in, err := p.openInput(cmp.Or(file, "-"), "the value")
	if err != nil {
		return nil, err
	}
	defer in.Close()
	value, err := io.ReadAll(io.LimitReader(in, maxValueBytes+1)) // the input may be endless, or larger than memory
	if err == nil && len(value) > maxValueBytes {
		err = fmt.Errorf("the value is larger than %d MiB, which no node accepts", maxValueBytes>>20)
	}
	return value, err
}
