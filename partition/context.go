package partition

import "context"

type clientKey struct{}

// ForClient returns a context that names the client behind a request. If the request changes the cluster, the
// cluster's history records that name.
func ForClient(ctx context.Context, client string) context.Context {
	return context.WithValue(ctx, clientKey{}, client)
}

// ClientOf returns the name given to ForClient; "" if a node acts on its own.
func ClientOf(ctx context.Context) string {
	client, _ := ctx.Value(clientKey{}).(string)
	return client
}
