package host

import (
	"context"
	"runtime"

	"pipelinedht/partition"
	"pipelinedht/partition/replica"
	"pipelinedht/partition/wire"
)

// sender sends the core's messages to other copies. It does not wait for the committer. So entries reach the
// backups while this node still stores the entries before them. With an fsync of 10 ms, this lets 64 clients
// write a third more.
type sender struct {
	core   *lockedCore
	net    Net
	totals *totals
	woken  chan struct{} // the core has messages
}

// run sends the messages for which run was woken.
func (s *sender) run(ctx context.Context) {
	for {
		select {
		case <-ctx.Done():
			return
		case <-s.woken:
		}
		runtime.Gosched() // as in committer.run
		messages := s.core.messages()
		s.totals.countEntries(messages)
		s.send(messages)
	}
}

// send sends messages to other nodes, each message alone, because Net writes many with one system call. A
// message that Net does not accept is lost, as on a broken connection. The protocol repeats what matters.
func (s *sender) send(messages []replica.Outbound) {
	var body [][]byte
	for i, m := range messages {
		// A large value goes to all its copies in one message, which is encoded once.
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
