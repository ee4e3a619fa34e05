package main

import (
	"context"
	"errors"
	"fmt"
	"net"
	"strings"
	"time"

	"pipelinedht/cmd/internal/node"
	"pipelinedht/partition"
)

// systemdService tells systemd the state of this process, as sd_notify(3) does. The unit needs Type=notify.
// The value is the path of systemd's socket, or "" if systemd has not started the process. Errors are
// ignored, because there is no one to report them to.
type systemdService string

func (p *program) systemdService() systemdService {
	socket, _ := p.lookup("NOTIFY_SOCKET")
	return systemdService(socket)
}

func (s systemdService) tell(state string) {
	if s == "" {
		return
	}
	if c, err := net.Dial("unixgram", string(s)); err == nil {
		_, _ = c.Write([]byte(state))
		c.Close()
	}
}

// tellReady tells systemd when the node is ready. Until then "systemctl status" shows what the node waits
// for. A node that was told to leave its cluster waits for nothing, so it counts as started.
func (s systemdService) tellReady(ctx context.Context, ready func() error) {
	said := ""
	for s != "" && ctx.Err() == nil {
		err := ready()
		if err == nil || errors.Is(err, node.ErrLeft) {
			s.tell("READY=1\nSTATUS=")
			return
		}
		if why := strings.TrimPrefix(err.Error(), partition.ErrUnavailable.Error()+": "); why != said {
			said = why
			s.tell("STATUS=" + strings.ReplaceAll(why, "\n", " "))
		}
		time.Sleep(100 * time.Millisecond)
	}
}

// closingTime is how long a node may need to close its files, after it has handed over to other nodes.
const closingTime = 15 * time.Second

// tellStopping tells systemd that the node stops, and how long this may take. TimeoutStopSec in the unit fits
// the default of --shutdown-timeout. Without this message, systemd would kill a node that has more time.
func (s systemdService) tellStopping(timeout time.Duration) {
	s.tell(fmt.Sprintf("STOPPING=1\nEXTEND_TIMEOUT_USEC=%d", (timeout + closingTime).Microseconds()))
}
