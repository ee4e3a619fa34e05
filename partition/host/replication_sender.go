package host

import (
	"context"
	"runtime"

	"pipelinedht/partition"
	"pipelinedht/partition/replica"
	"pipelinedht/partition/wire"
)

// sender sends the core's messages to other nodes. It does not wait for the committer, so entries reach the followers
// while this node is still storing earlier ones. With an fsync of 10 ms, this lets 64 clients write a third more.
type sender struct {
	core   *lockedCore
	net    Net
	totals *totals
	woken  chan struct{} // signalled when the core has messages to send
}

func (s *sender) run(ctx context.Context) {
	for {
		select {
		case <-ctx.Done():
			return
		case <-s.woken:
		}
		runtime.Gosched() // let runnable goroutines add their writes first, for larger messages
		messages := s.core.messages()
		s.totals.countEntries(messages)
		s.send(messages)
	}
}

// send sends each message separately, because Net coalesces them into few system calls. A message that Net rejects is
// lost, as on a broken connection, and the protocol resends it if necessary.
func (s *sender) send(messages []replica.Outbound) {
	var body [][]byte
	for i, m := range messages {
		// A large value goes to all followers as the same message, so encode it once.
		if i == 0 || m.Message != messages[i-1].Message {
			body = replica.EncodeMessage(m.Message)
		}

		lane := m.Lane
		if wire.Length(body) > lane.MaxBody() {
			lane = partition.Bulk // entries never get here: the core keeps them small enough for their lane
		}
		s.net.Send(m.To, lane, body...)
	}
}
