package host

import (
	"bytes"

	"pipelinedht/partition"
	"pipelinedht/partition/replica"
	"pipelinedht/partition/rpc"
)

// renewedValue is a large value that a renewal writes again.
//
// The client of a renewal has sent no value, and can ask for hundreds of renewals at once. So the value
// counts for the memory of values that are sent to other nodes. It is read only once, even if the core asks
// for the present record several times. A large value takes so long to read that there would be other writes
// to the partition each time.
type renewedValue struct {
	stamp    partition.Stamp // 0: there is none
	bytes    []byte
	reserved int64 // of primary.replies
}

// load puts the value into seen, whose record lacks it.
func (v *renewedValue) load(pr *primary, caller rpc.Caller, p partition.ID, key []byte, seen *replica.Seen) error {
	size := seen.Record.LeftOut
	if v.stamp != seen.Record.Stamp {
		v.release(pr.replies)
		var err error
		if v.reserved, err = pr.replies.reserve(caller, size); err != nil {
			return err
		}
		res, err := pr.replicas.get(p, key, size)
		if err != nil {
			return err
		}
		defer res.Close()
		if res.Record.Stamp != seen.Record.Stamp {
			return errBusyKey
		}
		v.stamp, v.bytes = res.Record.Stamp, bytes.Clone(res.Record.Value)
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
