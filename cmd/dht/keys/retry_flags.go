package keys

import (
	"context"
	"fmt"
	"strings"

	"pipelinedht/cmd/dht/cli"
	"pipelinedht/httpapi/client"
)

// retryFlags say how a write is made safe to repeat. Without them, the client gives a random idempotency key to
// adds, transactions and conditional writes, and retries only those.
type retryFlags struct {
	plainWrites bool
	key         idempotencyKey
}

// addKeyFlag adds --idempotency-key.
func (f *retryFlags) addKeyFlag(g cli.FlagGroup) {
	g.Var(&f.key, "idempotency-key", "`ID` the same command with the same ID, within 5 minutes, changes nothing and prints the first result")
}

// AddTo adds --idempotency-key and --retry, for put and del.
func (f *retryFlags) addTo(g cli.FlagGroup) {
	g.BoolVar(&f.plainWrites, "retry", false, "if a node fails, retry so that the write takes effect once; a condition implies this")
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

// idempotencyKey is the value of --idempotency-key.
type idempotencyKey string

// Set implements pflag.Value. HTTP would drop space at the ends, so that two keys became one.
func (k *idempotencyKey) Set(text string) error {
	const maxBytes = 255
	if text == "" || len(text) > maxBytes || strings.TrimSpace(text) != text || strings.ContainsFunc(text, func(c rune) bool { return c < ' ' || c > '~' }) {
		return fmt.Errorf("give 1 to %d printable ASCII characters without space at the ends, such as order-4711", maxBytes)
	}
	*k = idempotencyKey(text)
	return nil
}

// String implements pflag.Value.
func (k *idempotencyKey) String() string { return string(*k) }

// Type implements pflag.Value.
func (*idempotencyKey) Type() string { return "key" }
