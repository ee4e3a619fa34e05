package faultinject

import (
	"encoding/binary"
	"fmt"
	"math"
	"net"
	"os"
	"path/filepath"
	"slices"

	"golang.org/x/sys/unix"
)

// socketID is struct inet_diag_sockid of sock_diag(7). Ports and addresses are big-endian.
type socketID struct {
	SourcePort, DestinationPort [2]byte
	Source, Destination         [16]byte
	_                           uint32 // interface
	Cookie                      uint64
}

// socketQuery is a netlink message with struct inet_diag_req_v2.
type socketQuery struct {
	Header           unix.NlMsghdr
	Family, Protocol uint8
	_                [6]byte // extensions and states
	ID               socketID
}

// socketReply is a netlink message with struct inet_diag_msg.
type socketReply struct {
	Header unix.NlMsghdr
	_      [68]byte // state, socketID, timer, queues and user
	Inode  uint32
}

// remoteSocket returns the inode of the other end of a connection over IPv4 loopback. /proc/net/tcp has it too, but
// reading that would delay each connection by milliseconds.
func remoteSocket(in net.Conn) (inode uint32, err error) {
	const anyCookie = math.MaxUint64
	source := in.RemoteAddr().(*net.TCPAddr)
	destination := in.LocalAddr().(*net.TCPAddr)
	id := socketID{Cookie: anyCookie}
	binary.BigEndian.PutUint16(id.SourcePort[:], uint16(source.Port))
	binary.BigEndian.PutUint16(id.DestinationPort[:], uint16(destination.Port))
	copy(id.Source[:], source.IP.To4())
	copy(id.Destination[:], destination.IP.To4())

	query := socketQuery{Family: unix.AF_INET, Protocol: unix.IPPROTO_TCP, ID: id}
	query.Header = unix.NlMsghdr{Len: uint32(binary.Size(query)), Type: unix.SOCK_DIAG_BY_FAMILY, Flags: unix.NLM_F_REQUEST}
	fd, err := unix.Socket(unix.AF_NETLINK, unix.SOCK_DGRAM|unix.SOCK_CLOEXEC, unix.NETLINK_SOCK_DIAG)
	if err != nil {
		return 0, fmt.Errorf("sock_diag: %w", err)
	}
	kernel := os.NewFile(uintptr(fd), "sock_diag")
	defer kernel.Close()
	if err := binary.Write(kernel, binary.NativeEndian, query); err != nil {
		return 0, err
	}

	// A netlink error message includes the query, so it is long enough to be read as a socketReply.
	var reply socketReply
	if err := binary.Read(kernel, binary.NativeEndian, &reply); err != nil {
		return 0, err
	}
	if reply.Header.Type != unix.SOCK_DIAG_BY_FAMILY {
		return 0, fmt.Errorf("sock_diag: no socket from %v to %v", source, destination)
	}
	return reply.Inode, nil
}

// hasOpen reports whether a process has the socket with this inode open.
func hasOpen(pid int, inode uint32) bool {
	dir := fmt.Sprintf("/proc/%d/fd", pid)
	socket := fmt.Sprintf("socket:[%d]", inode)
	files, _ := os.ReadDir(dir) // an exited process has no open files
	return slices.ContainsFunc(files, func(file os.DirEntry) bool {
		name, err := os.Readlink(filepath.Join(dir, file.Name()))
		return err == nil && name == socket
	})
}
