package main

import (
	"flag"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"time"

	"pipelinedht/cmd/dht/loadgen"
)

// settings holds the flags. parseFlags describes each one.
type settings struct {
	only         []string
	rows         *regexp.Regexp // nil selects all
	rounds       int
	roundTime    time.Duration // duration of one round of one row
	connections  int
	keys         int
	joinKeys     int
	valueBytes   int
	failovers    int
	idleTime     time.Duration
	waiters      int
	watches      int
	watchNodes   int
	maxNodes     int // largest cluster in "growth"
	partitions   int
	otherProgram string   // a build to compare with
	pairs        int      // number of paired runs in "builds"
	beside       []string // stores that the "clients" subcommand compares with
	profile      string   // a file for the CPU profile of our client
}

func (s *settings) setRows(pattern string) (err error) {
	s.rows, err = regexp.Compile(pattern)
	return err
}

// isSelected reports whether -rows selects the measurement with this name.
func (s *settings) isSelected(name string) bool { return s.rows == nil || s.rows.MatchString(name) }

func partNames(all []part) (names []string) {
	for _, p := range all {
		names = append(names, p.name)
	}
	return names
}

// choose splits a flag's list at its commas, and checks that it has only known names.
func choose(flagName, list string, known []string) ([]string, error) {
	chosen := strings.Split(list, ",")
	for _, name := range chosen {
		if !slices.Contains(known, name) {
			return nil, fmt.Errorf("%s %s: choose from %s", flagName, name, strings.Join(known, ","))
		}
	}
	return chosen, nil
}

func parseFlags(args []string) (s settings, err error) {
	names := partNames(parts)

	flags := flag.NewFlagSet("bench", flag.ContinueOnError)
	only := flags.String("only", strings.Join(names[:len(names)-optionalParts], ","), "parts to run, separated by commas; there is also builds")
	flags.Func("rows", "`regexp` that selects among the rows of builds and moves", s.setRows)
	flags.IntVar(&s.rounds, "rounds", 3, "rounds of each row; its figures are their medians")
	flags.DurationVar(&s.roundTime, "time", time.Second, "length of one round of one row")
	flags.IntVar(&s.connections, "connections", 64, "connections, each with one request in flight")
	flags.IntVar(&s.keys, "keys", 100_000, "keys in a cluster for requests")
	flags.IntVar(&s.joinKeys, "join-keys", 300_000, "keys in a cluster for join")
	flags.IntVar(&s.valueBytes, "value", 100, "bytes of a value, at least 8")
	flags.IntVar(&s.failovers, "failovers", 3, "times that a node is killed, and as many that one is stopped")
	flags.DurationVar(&s.idleTime, "idle", 10*time.Second, "how long idle nodes are measured")
	flags.IntVar(&s.waiters, "waiting", 10_000, "clients that wait for keys, in moves")
	flags.IntVar(&s.watches, "feeds", 500, "quiet watches, or in moves the watches at each node")
	flags.IntVar(&s.watchNodes, "feed-nodes", 20, "nodes of the larger cluster with quiet watches")
	flags.IntVar(&s.maxNodes, "nodes", 40, "nodes up to which a cluster grows, at least 3")
	flags.IntVar(&s.partitions, "partitions", 1024, "partitions of every cluster")
	flags.StringVar(&s.otherProgram, "other", "", "program that builds and moves compare this one with; without it, builds compares this one with itself")
	flags.IntVar(&s.pairs, "pairs", 20, "pairs of runs in builds")
	if err := flags.Parse(args); err != nil {
		return s, err
	}

	s.only, err = choose("-only", *only, names)
	if err != nil {
		return s, err
	}

	leastCount := min(s.rounds, s.connections, s.failovers, s.waiters, s.partitions, s.pairs)
	leastTime := min(s.roundTime, s.idleTime)
	leastKeys := min(s.keys, s.joinKeys)
	isTooSmall := leastCount < 1 || leastTime <= 0 || leastKeys < 1000 || s.maxNodes < growthSizes[0] || s.valueBytes < loadgen.NonceBytes
	if flags.NArg() > 0 || isTooSmall {
		return s, fmt.Errorf("there are flags only; numbers and times are positive, with at least 1000 keys and %d bytes in a value", loadgen.NonceBytes)
	}
	return s, nil
}
