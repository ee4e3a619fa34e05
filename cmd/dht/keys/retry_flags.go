package keys

import (
	"context"
	"fmt"
	"strings"

	"pipelinedht/cmd/dht/cli"
	"pipelinedht/httpapi/client"
)

// retryFlags holds --retry and --idempotency-key, which make a write safe to retry. Without them, only adds,
// transactions and conditional writes get a random idempotency key and are retried after an unknown outcome.
type retryFlags struct {
	plainWrites bool
	key         idempotencyKey
}

// addKeyFlag adds --idempotency-key.
func (f *retryFlags) addKeyFlag(g cli.FlagGroup) {
	g.Var(&f.key, "idempotency-key",
		"`ID` make the command safe to rerun: for 5 minutes, a rerun with this ID changes nothing and prints the first result; "+
			"generate a new ID for each write")
}

// addTo adds --idempotency-key and --retry, for put and del.
func (f *retryFlags) addTo(g cli.FlagGroup) {
	g.BoolVar(&f.plainWrites, "retry", false, "retry if a node fails, without applying the write twice; implied by the --if-* flags")
	f.addKeyFlag(g)
}

// apply configures c, and returns the context for its writes.
func (f *retryFlags) apply(ctx context.Context, c *client.Client) context.Context {
	c.RetryAllWrites = f.plainWrites
	if f.key == "" {
		return ctx
	}
	return client.WithIdempotencyKey(ctx, string(f.key))
}

type idempotencyKey string

// Set implements pflag.Value. It rejects leading and trailing spaces, which HTTP would strip, making distinct keys
// equal.
func (k *idempotencyKey) Set(text string) error {
	const maxBytes = 255
	if text == "" || len(text) > maxBytes || strings.TrimSpace(text) != text || strings.ContainsFunc(text, func(c rune) bool { return c < ' ' || c > '~' }) {
		return fmt.Errorf("give 1 to %d printable ASCII characters without space at the ends, such as the output of 'openssl rand -hex 16'", maxBytes)
	}
	*k = idempotencyKey(text)
	return nil
}

// String implements pflag.Value.
func (k *idempotencyKey) String() string { return string(*k) }

// Type implements pflag.Value.
func (*idempotencyKey) Type() string { return "key" }
