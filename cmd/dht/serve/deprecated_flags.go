package serve

import (
	"fmt"

	"github.com/spf13/pflag"

	"pipelinedht/cmd/dht/cli"
)

// deprecatedFlags are flags of dht serve that earlier releases had and that have no effect any more. They are
// hidden, but accepted with any value, so that old command lines, systemd units and environment files keep
// working. The node prints once what applies instead.
//
// To deprecate a flag, move it here. TestWhatWasReleasedIsStillAccepted fails if a released flag disappears.
var deprecatedFlags = []struct{ name, instead string }{
	{"answer-timeout", "a client has 2 minutes to read a small response, and 10 s for each 256 KiB of a large one"},
	{"body-timeout", "a client has 1 minute to send a small request, and 10 s for each 256 KiB of a large value"},
	{"header-timeout", "the headers of a request have 10 s to arrive"},
	{"idle-timeout", "a connection may be idle for 3 minutes"},
	{"max-answer-memory", "large values take a quarter of the node's memory, and at most 256 MiB"},
	{"max-body-memory", "large values take a quarter of the node's memory, and at most 256 MiB"},
	{"max-connections", "the limit on connections follows the node's memory: up to 32768"},
	{"max-flight", "the node derives this limit from its memory"},
	{"max-flight-partition", "32 MiB of a partition's writes can wait for replication"},
	{"max-flight-peer", "the node derives this limit from its memory"},
	{"max-join-list", "a join list has up to 32 entries"},
	{"max-key", "a key has up to 4 KiB"},
	{"max-requests", "the limit on requests follows the node's memory and cores: 512 per GiB and two cores, up to 4096"},
	{"max-wait", "a request is queued for up to 2 s"},
	{"rebalance-rate", "rebalancing slows down when client latency rises, and --background-rate caps it"},
	{"request-timeout", "a request for a key waits for the cluster for up to 30 s"},
	{"stall", "a client has 10 s for each 256 KiB of a large value"},
}

func addDeprecatedFlags(flags *pflag.FlagSet) {
	for _, f := range deprecatedFlags {
		flags.String(f.name, "", "")
		added := flags.Lookup(f.name)
		added.Hidden = true
		added.Annotations = map[string][]string{cli.EnvAnnotation: nil, cli.DeprecatedAnnotation: {f.instead}}
	}
}

func warnDeprecatedFlags(p *cli.Program, flags *pflag.FlagSet) {
	flags.Visit(func(f *pflag.Flag) {
		for _, instead := range f.Annotations[cli.DeprecatedAnnotation] {
			fmt.Fprintf(p.Stderr, "dht: --%s (%s) has no effect any more: %s\n", f.Name, cli.EnvName(f.Name), instead)
		}
	})
}
