package node

import (
	"context"

	"pipelinedht/partition"
)

func (t *table) Time(ctx context.Context) (partition.Time, error) {
	mbr, err := t.enter(ctx, nil)
	if err != nil {
		return 0, err
	}
	defer t.gate.leave()
	return mbr.Host().DeadlineClock()
}
