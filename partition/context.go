package partition

import "context"

type clientKey struct{}

// ForClient returns a context for what a client has asked for. If that changes the cluster, all nodes then know
// the client.
func ForClient(ctx context.Context, client string) context.Context {
	return context.WithValue(ctx, clientKey{}, client)
}

// ClientOf returns the client that has asked for something; "" if a node does it by itself.
func ClientOf(ctx context.Context) string {
	client, _ := ctx.Value(clientKey{}).(string)
	return client
}
