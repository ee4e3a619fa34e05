//go:build rehearsal && linux

package rehearsal

import (
	"bytes"
	"fmt"
	"net/netip"
	"os"
	"runtime"
	"sync"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"pipelinedht/tests/harness"
)

const (
	zoneDelay = 1500 * time.Microsecond // in each direction
	mtu       = 9000
)

// network is a user-space packet switch, used because not every kernel has netem. Each machine connects only to this
// switch, through a TUN device, so no packet can leave the test.
type network struct {
	mu           sync.Mutex // guards the following
	ports        map[netip.Addr]*port
	isolatedZone string // the zone whose packets are dropped, if any
}

type port struct {
	zone    string
	device  *os.File
	delayed chan packet // packets from other zones; the delay is constant, so a FIFO suffices
}

type packet struct {
	due  time.Time
	data []byte
}

// connect gives a machine its interface and address.
func (n *network) connect(t *testing.T, m *machine) {
	t.Helper()
	m.run("ip link set lo up; ip tuntap add eth0 mode tun")
	device, err := openTUN(m.namespace("net"), "eth0")
	harness.Must(t, err)
	t.Cleanup(func() { device.Close() })
	m.run(fmt.Sprintf("ip address add %s/24 dev eth0; ip link set eth0 mtu %d up", m.address, mtu))

	p := &port{zone: m.zone, device: device, delayed: make(chan packet, 4096)}
	n.mu.Lock()
	n.ports[netip.MustParseAddr(m.address)] = p
	n.mu.Unlock()
	go n.forward(p)
	go p.deliver(t.Context().Done())
}

// openTUN opens a device of another network namespace.
func openTUN(namespace, name string) (*os.File, error) {
	home, err := os.Open("/proc/thread-self/ns/net")
	if err != nil {
		return nil, err
	}
	defer home.Close()
	there, err := os.Open(namespace)
	if err != nil {
		return nil, err
	}
	defer there.Close()
	request, err := unix.NewIfreq(name)
	if err != nil {
		return nil, err
	}
	request.SetUint16(unix.IFF_TUN | unix.IFF_NO_PI)

	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	if err := unix.Setns(int(there.Fd()), unix.CLONE_NEWNET); err != nil {
		return nil, err
	}
	fd, err := unix.Open("/dev/net/tun", unix.O_RDWR|unix.O_NONBLOCK|unix.O_CLOEXEC, 0)
	if err := unix.Setns(int(home.Fd()), unix.CLONE_NEWNET); err != nil {
		panic(err) // other goroutines would run in the wrong network
	}
	if err != nil {
		return nil, err
	}
	if err := unix.IoctlIfreq(fd, unix.TUNSETIFF, request); err != nil {
		unix.Close(fd)
		return nil, err
	}
	return os.NewFile(uintptr(fd), name), nil
}

// cutOff drops all packets from and to a zone, until it is called with "".
func (n *network) cutOff(zone string) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.isolatedZone = zone
}

// forward routes the packets that a machine sends, until its device is closed.
func (n *network) forward(from *port) {
	buffer := make([]byte, mtu)
	for {
		size, err := from.device.Read(buffer)
		if err != nil {
			return
		}
		data := buffer[:size]
		switch to := n.route(from, data); {
		case to == nil:
		case to.zone == from.zone:
			to.write(data)
		default:
			select {
			case to.delayed <- packet{time.Now().Add(zoneDelay), bytes.Clone(data)}:
			default: // a full queue drops packets, as in a real switch
			}
		}
	}
}

// route returns the port that an IPv4 packet goes to, or nil to drop the packet.
func (n *network) route(from *port, data []byte) *port {
	if version := data[0] >> 4; version != 4 {
		return nil
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	to := n.ports[netip.AddrFrom4([4]byte(data[16:20]))]
	if to == nil || to.zone == n.isolatedZone || from.zone == n.isolatedZone {
		return nil
	}
	return to
}

func (p *port) deliver(done <-chan struct{}) {
	for {
		select {
		case next := <-p.delayed:
			time.Sleep(time.Until(next.due))
			p.write(next.data)
		case <-done:
			return
		}
	}
}

func (p *port) write(data []byte) {
	_, _ = p.device.Write(data) // treat an error as packet loss
}
