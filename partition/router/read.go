package router

import (
	"context"

	"pipelinedht/partition"
	"pipelinedht/partition/rpc"
)

// Get reads a key, whichever node is its primary. It tries until there is an answer or the time is up
// (Config.Timeout, or ctx). A value of more than most bytes is left out, and Record.LeftOut is then its
// length. The caller closes the Result. The errors are partition.ErrUnavailable. Get does not keep key.
func (r *Router) Get(ctx context.Context, key []byte, maxBytes int) (partition.Result, error) {
	retry := r.newRetrier(ctx)
	return r.get(&retry, key, maxBytes)
}

func (r *Router) get(retry *retrier, key []byte, maxBytes int) (partition.Result, error) {
	for {
		routes, err := retry.routes()
		if err != nil {
			return partition.Result{}, err
		}
		p := routes.Of(key)
		req := &rpc.Read{Key: key, MaxBytes: maxBytes}
		err = r.call(retry.Caller, routes, p, req)
		if req.Result.Info = routes.info(p); err == nil {
			req.Result.ServedBy = routes.primaryName(p)
			return req.Result, nil
		}
		if !retry.shouldRetry(routes, p, err) {
			return req.Result, retry.finalError(partition.ErrUnavailable)
		}
	}
}
