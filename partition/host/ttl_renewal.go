package host

import (
	"bytes"

	"pipelinedht/partition"
	"pipelinedht/partition/replica"
	"pipelinedht/partition/rpc"
)

// renewedValue holds a large value while its TTL is renewed, because a renewal writes the value again.
//
// Renewal requests are small, so a client can send hundreds at once. The value therefore counts against replyMemory. It
// is read only once, even if the write needs several attempts: reading a large value takes so long that other writes to
// the partition would invalidate every attempt.
type renewedValue struct {
	stamp    partition.Timestamp // 0: nothing is loaded
	bytes    []byte
	reserved int64 // bytes reserved in executor.replies
}

// load fills in the value that was left out of seen.Record. It reuses the loaded value if the timestamp is unchanged.
func (v *renewedValue) load(ex *executor, caller rpc.Caller, p partition.ID, key []byte, seen *replica.Lookup) error {
	size := seen.Record.LeftOut
	if v.stamp != seen.Record.Timestamp {
		v.release(ex.replies)
		var err error
		v.reserved, err = ex.replies.reserve(caller, size)
		if err != nil {
			return err
		}

		res, err := ex.replicas.get(p, key, size)
		if err != nil {
			return err
		}
		defer res.Close()
		if res.Record.Timestamp != seen.Record.Timestamp {
			return errBusyKey
		}

		v.stamp = res.Record.Timestamp
		v.bytes = bytes.Clone(res.Record.Value)
	}

	seen.Record.Value, seen.Record.LeftOut = v.bytes, 0
	return nil
}

func (v *renewedValue) release(m *replyMemory) {
	if v.reserved != 0 {
		m.release(v.reserved)
	}
	*v = renewedValue{}
}
