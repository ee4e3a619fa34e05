package memlimit

import (
	"unsafe"

	"golang.org/x/sys/windows"
)

func machineBytes() int64 {
	// This is MEMORYSTATUSEX. totalBytes stays 0 if the call fails.
	var status struct {
		length, _  uint32
		totalBytes int64
		_          [6]uint64
	}
	status.length = uint32(unsafe.Sizeof(status))
	_, _, _ = windows.NewLazySystemDLL("kernel32.dll").NewProc("GlobalMemoryStatusEx").Call(uintptr(unsafe.Pointer(&status)))
	return status.totalBytes
}
