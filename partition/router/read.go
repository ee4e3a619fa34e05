package router

import (
	"context"

	"pipelinedht/partition"
	"pipelinedht/partition/rpc"
)

// Get reads a key, whichever node is its primary. It tries until there is an answer or the time is up
// (Config.Timeout, or ctx). A value of more than most bytes is left out, and Record.LeftOut is then its
// length. The caller closes the Result. The errors are partition.ErrUnavailable. Get does not keep key.
func (r *Router) Get(ctx context.Context, key []byte, most int) (partition.Result, error) {
	t := r.newRetrier(ctx)
	return r.get(&t, key, most)
}

func (r *Router) get(t *retrier, key []byte, most int) (partition.Result, error) {
	for {
		at, err := t.routes()
		if err != nil {
			return partition.Result{}, err
		}
		p := at.Of(key)
		q := &rpc.Read{Key: key, MaxBytes: most}
		err = r.ask(t.Caller, at, p, q)
		if q.Result.Info = at.info(p); err == nil {
			q.Result.ServedBy = at.primaryName(p)
			return q.Result, nil
		}
		if !t.again(at, p, err) {
			return q.Result, t.failure(partition.ErrUnavailable)
		}
	}
}
