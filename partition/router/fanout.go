package router

import (
	"runtime"
	"sync"
)

// goCall is wg.Go for a function that calls another node.
//
// Such a call outgrows a new goroutine's stack deep inside the transport, where the runtime must adjust every frame to
// move the stack. That costs about 7 % of a node's CPU for batches of gets. Growing the stack while it is still nearly
// empty is much cheaper.
func goCall(wg *sync.WaitGroup, call func()) {
	wg.Go(func() {
		growStack()
		call()
	})
}

// growStack makes the goroutine's stack at least 8 KiB, by using more than half of that.
//
//go:noinline
func growStack() {
	var frame [5 << 10]byte
	runtime.KeepAlive(&frame)
}
