package faultinject

import (
	"fmt"
	"sync"
	"syscall"
	"unsafe"

	"golang.org/x/sys/unix"
)

// diskCalls are the system calls that are intercepted, by number.
var diskCalls = map[uint32]DiskOps{
	unix.SYS_PREAD64:   DiskRead,
	unix.SYS_PWRITE64:  DiskWrite,
	unix.SYS_FSYNC:     DiskSync,
	unix.SYS_FDATASYNC: DiskSync,
}

// seccompRequest is struct seccomp_notif of seccomp_unotify(2).
type seccompRequest struct {
	id     uint64
	thread uint32
	_      uint32   // flags
	number uint32   // system call number
	_      [12]byte // architecture and instruction pointer
	args   [6]uint64
}

// seccompResponse is struct seccomp_notif_resp.
type seccompResponse struct {
	id    uint64
	_     int64 // return value
	errno int32 // negated
	flags uint32
}

// interceptDiskCalls installs a seccomp filter that blocks each system call in ops until admit returns. The filter
// applies only to the current thread and the processes that it starts. It needs Linux 5.8 or later.
func interceptDiskCalls(ops DiskOps, admit func(diskCall) syscall.Errno) error {
	filter := []unix.SockFilter{{Code: unix.BPF_LD | unix.BPF_W | unix.BPF_ABS}} // loads the call's number
	for number, op := range diskCalls {
		if ops&op == 0 {
			continue
		}
		filter = append(filter,
			unix.SockFilter{Code: unix.BPF_JMP | unix.BPF_JEQ | unix.BPF_K, K: number, Jf: 1},
			unix.SockFilter{Code: unix.BPF_RET | unix.BPF_K, K: unix.SECCOMP_RET_USER_NOTIF})
	}
	filter = append(filter, unix.SockFilter{Code: unix.BPF_RET | unix.BPF_K, K: unix.SECCOMP_RET_ALLOW})
	program := unix.SockFprog{Len: uint16(len(filter)), Filter: &filter[0]}

	// Without this, only root may install a filter.
	if err := unix.Prctl(unix.PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0); err != nil {
		return fmt.Errorf("disk faults: prctl: %w", err)
	}
	listener, _, errno := unix.Syscall(unix.SYS_SECCOMP,
		unix.SECCOMP_SET_MODE_FILTER, unix.SECCOMP_FILTER_FLAG_NEW_LISTENER, uintptr(unsafe.Pointer(&program)))
	if errno != 0 {
		return fmt.Errorf("disk faults: seccomp: %w", errno)
	}

	go serveDiskCalls(listener, admit)
	return nil
}

// serveDiskCalls answers intercepted calls until the last thread with the filter has ended.
func serveDiskCalls(listener uintptr, admit func(diskCall) syscall.Errno) {
	var pending sync.WaitGroup
	defer unix.Close(int(listener))
	defer pending.Wait()

	for {
		ready := []unix.PollFd{{Fd: int32(listener), Events: unix.POLLIN}}
		if _, err := unix.Poll(ready, -1); err == unix.EINTR {
			continue
		} else if err != nil || ready[0].Revents&unix.POLLHUP != 0 {
			return
		}

		// Both ioctls fail if a signal has interrupted the system call. If the process survives the signal, it retries
		// the call.
		var request seccompRequest
		if ioctl(listener, unix.SECCOMP_IOCTL_NOTIF_RECV, unsafe.Pointer(&request)) != 0 {
			continue
		}
		pending.Go(func() {
			errno := admit(diskCall{diskCalls[request.number], request.thread, request.args[0]})
			response := seccompResponse{id: request.id, errno: -int32(errno)}
			if errno == 0 {
				response.flags = unix.SECCOMP_USER_NOTIF_FLAG_CONTINUE
			}
			ioctl(listener, unix.SECCOMP_IOCTL_NOTIF_SEND, unsafe.Pointer(&response))
		})
	}
}

func ioctl(fd, request uintptr, argument unsafe.Pointer) syscall.Errno {
	for {
		if _, _, errno := unix.Syscall(unix.SYS_IOCTL, fd, request, uintptr(argument)); errno != unix.EINTR {
			return errno
		}
	}
}
