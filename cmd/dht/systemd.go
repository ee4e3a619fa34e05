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
	socket, _ := p.lookupEnv("NOTIFY_SOCKET")
	return systemdService(socket)
}

func (s systemdService) notify(state string) {
	if s == "" {
		return
	}
	if c, err := net.Dial("unixgram", string(s)); err == nil {
		_, _ = c.Write([]byte(state))
		c.Close()
	}
}

// notifyReady tells systemd when the node is ready. Until then "systemctl status" shows what the node waits
// for. A node that was told to leave its cluster waits for nothing, so it counts as started.
func (s systemdService) notifyReady(ctx context.Context, ready func() error) {
	lastReason := ""
	for s != "" && ctx.Err() == nil {
		err := ready()
		if err == nil || errors.Is(err, node.ErrLeft) {
			s.notify("READY=1\nSTATUS=")
			return
		}
		if reason := strings.TrimPrefix(err.Error(), partition.ErrUnavailable.Error()+": "); reason != lastReason {
			lastReason = reason
			s.notify("STATUS=" + strings.ReplaceAll(reason, "\n", " "))
		}
		time.Sleep(100 * time.Millisecond)
	}
}

// closeTimeout is how long a node may need to close its files, after it has handed over to other nodes.
const closeTimeout = 15 * time.Second

// notifyStopping tells systemd that the node stops, and how long this may take. TimeoutStopSec in the unit fits
// the default of --shutdown-timeout. Without this message, systemd would kill a node that has more time.
func (s systemdService) notifyStopping(timeout time.Duration) {
	s.notify(fmt.Sprintf("STOPPING=1\nEXTEND_TIMEOUT_USEC=%d", (timeout + closeTimeout).Microseconds()))
}
