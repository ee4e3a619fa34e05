package tools

import (
	"context"
	"fmt"
	"io"
	"strings"
	"sync"
	"time"

	"pipelinedht/cmd/dht/cli"
	"pipelinedht/httpapi/client"
	"pipelinedht/partition/lincheck"
	"pipelinedht/partition/notify"
)

const (
	// verifyListingPause is the delay between listings. On a node without a key index, a listing costs as much as
	// hundreds of reads.
	verifyListingPause = 250 * time.Millisecond
	// listerID is the client ID under which listings appear in the history.
	listerID = verifyKeys * verifyClients
)

// listingVerification has the results of the listings of dht verify.
type listingVerification struct {
	mu              sync.Mutex
	checked, failed int
	lastErr         error
	malformed       error // set if a listing returned keys out of order, or outside its prefix
}

// runLister lists the keys through one node after another, until ctx is done.
func (v *verification) runLister(ctx context.Context) {
	for turn := 0; ctx.Err() == nil; turn++ {
		nodes := v.nodes.Load().usable
		v.checkListing(context.WithoutCancel(ctx), nodes[turn%len(nodes)])
		notify.Sleep(ctx, verifyListingPause)
	}
}

// checkListing lists the keys, and records the result as a separate read of each key. A listing is not a snapshot, but
// each key in it must be linearizable. An unlisted key is recorded as not found.
func (v *verification) checkListing(ctx context.Context, node verifiedNode) {
	ctx, cancel := context.WithTimeout(ctx, verifyTimeout)
	defer cancel()

	called := v.history.Now()
	listed := make(map[string]lincheck.Output)
	var previous string
	var malformed error
	for r, err := range node.List(ctx, client.Listing{Prefix: v.prefix, Values: true}) {
		if err != nil {
			v.listings.recordFailure(err)
			return
		}
		if r.Key <= previous || !strings.HasPrefix(r.Key, v.prefix) {
			malformed = fmt.Errorf("a listing of %s through %s has %q after %q", v.prefix, node.name, cli.Truncate(r.Key), cli.Truncate(previous))
		}
		previous = r.Key
		listed[r.Key] = lincheck.Output{Found: true, Value: string(r.Value), Tag: versionTag(r.Version)}
	}

	v.listings.mu.Lock()
	defer v.listings.mu.Unlock()
	v.listings.checked++
	if malformed != nil {
		v.listings.malformed = malformed
	}

	for i := range verifyKeys {
		in := lincheck.Input{Kind: lincheck.Read, Key: v.key(i), Node: "a listing at " + node.name}
		v.history.Record(listerID, in, listed[in.Key], called)
	}
}

func (l *listingVerification) recordFailure(err error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.failed++
	l.lastErr = err
}

func (l *listingVerification) print(out io.Writer) {
	if l.checked == 0 {
		fmt.Fprintf(out, "listings were not checked, because none succeeded: %v\n", l.lastErr)
		return
	}
	fmt.Fprintf(out, "listings: %d checked against the reads and writes, %d failed\n", l.checked, l.failed)
}
