package faultinject

import (
	"context"
	"maps"
	"net"
	"slices"
	"time"

	"golang.org/x/sys/unix"

	"pipelinedht/partition/notify"
)

// CountBytes counts the bytes that pass through the proxies until ctx is done. It polls the kernel's counters, so it
// misses the bytes that a connection carries between the last poll and its close.
func (n *Network) CountBytes(ctx context.Context) (betweenNodes, withClients uint64) {
	const pollInterval = 250 * time.Millisecond

	before := n.bytesOfLinks()
	latest := make(map[*link]uint64)
	for notify.Sleep(ctx, pollInterval) {
		maps.Copy(latest, n.bytesOfLinks())
	}

	for l, bytes := range latest {
		if l.from == Outsiders {
			withClients += bytes - before[l]
		} else {
			betweenNodes += bytes - before[l]
		}
	}
	return betweenNodes, withClients
}

// bytesOfLinks returns how many bytes each open link has carried, in both directions.
func (n *Network) bytesOfLinks() map[*link]uint64 {
	n.mu.Lock()
	links := slices.Collect(maps.Keys(n.links))
	n.mu.Unlock()

	bytes := make(map[*link]uint64)
	for _, l := range links {
		socket, err := l.in.(*net.TCPConn).SyscallConn()
		if err != nil {
			continue // the link has just been closed
		}
		socket.Control(func(fd uintptr) {
			if info, err := unix.GetsockoptTCPInfo(int(fd), unix.IPPROTO_TCP, unix.TCP_INFO); err == nil {
				bytes[l] = info.Bytes_received + info.Bytes_acked
			}
		})
	}
	return bytes
}
