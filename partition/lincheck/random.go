package lincheck

import (
	"math/rand/v2"
	"strings"
	"time"
)

// LongestTTL is the longest TTL of a Random input.
const LongestTTL = 2 * time.Second

// Counter is the suffix of keys that are counters. Their values are sums, which repeat. The check needs a unique
// value for each write, so only Add and Remove may change a counter.
const Counter = "counter"

// Random returns a random next request for a key. tag is the last tag that the client has seen, or "". value
// is used if the request writes. Half of the requests are reads. Some values get a short TTL, and some
// requests may wait.
func Random(rng *rand.Rand, key, tag, value string) Input {
	in := Input{Kind: Read, Key: key}
	if strings.HasSuffix(key, Counter) {
		switch dice := rng.IntN(100); {
		case dice < 47:
			in.Kind = Add
			in.By = 1
		case dice < 50:
			in.Kind = Remove
		}
		return in
	}

	switch dice := rng.IntN(100); {
	case dice < 50:
	case dice < 58:
		in.Kind = Remove
	case dice < 60:
		in.Kind = Renew
	case dice < 72 || tag == "":
		in.Kind = Write
	case dice < 80:
		in.Kind = Create
	case dice < 91:
		in.Kind = Replace
		in.Tag = tag
	case dice < 95:
		in.Kind = Renew
		in.Tag = tag
	default:
		in.Kind = RemoveMatch
		in.Tag = tag
	}

	writes := in.Kind.Unconditional() == Write
	if writes {
		in.Value = value
	}
	if in.Kind == Renew || (writes && rng.IntN(3) == 0) {
		// The batch API only accepts TTLs in whole seconds.
		in.TTL = time.Duration(1+rng.IntN(int(LongestTTL/time.Second))) * time.Second
	}

	if in.Kind == Read && rng.IntN(10) == 0 {
		in.Tag = tag
	}
	if (in.Kind == Read || in.Kind == Create) && rng.IntN(50) == 0 {
		in.Wait = time.Second
	}
	return in
}
