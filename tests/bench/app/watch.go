package app

import "context"

// WatchClient is a Client that also watches keys.
type WatchClient interface {
	// Watch starts a watch that lasts as long as the process. awaitPut blocks until the watch reports a put of key.
	Watch(prefix string) (awaitPut func(key string) error, err error)
}

// watchedPut returns the operation WatchedPut, which allows only one caller.
func (a *App) watchedPut(prefix string) (_ call, err error) {
	if a.awaitPut == nil {
		a.awaitPut, err = a.client.(WatchClient).Watch(prefix)
	}

	return func(ctx context.Context, _ int) error {
		i := a.choose()
		if err := a.client.Put(ctx, a.keys[i], a.values[i]); err != nil {
			return err
		}
		return a.awaitPut(a.keys[i])
	}, err
}
