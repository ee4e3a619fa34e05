package transport

import (
	"bufio"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"log/slog"
	"math"
	"net"
	"runtime"
	"sync"
	"sync/atomic"
	"time"

	"pipelinedht/partition"
	"pipelinedht/partition/wire"
)

const (
	// keepAliveInterval is how often a connection sends a sign of life. All nodes must use the same value.
	keepAliveInterval = time.Second
	// readTimeoutTicks is after how many keep-alive intervals without a byte a connection is closed.
	readTimeoutTicks = 3
	// writeTimeoutTicks is the same if the other end does not read what is sent to it.
	writeTimeoutTicks = 30
	// minBytesPerSecond is the least speed of large data beyond that, in bytes a second, in either direction.
	minBytesPerSecond = 64 << 10

	// readBufferSize is the size of a connection's read buffer, for a hundred small frames by one system call.
	readBufferSize = 16 << 10
)

// Kinds of connections besides those for the messages and calls of a lane, whose kind is the lane's name.
const (
	kindRaft  = "raft"  // bytes of Raft
	kindVisit = "visit" // calls from a node of any cluster
)

// maxQueued is how many bytes may wait to be written on a connection of each lane. A call that finds no room
// fails, and its caller repeats it. The limit for messages is twice as high, so they still fit when calls have
// filled the queue. Messages reach their limit only if the peer has stopped reading.
var maxQueued = [partition.Lanes]int{partition.Control: 8 << 20, partition.Small: 32 << 20, partition.Bulk: 256 << 20}

// These are the reasons why a connection was closed, for logs and for the errors of Call.
var (
	errReplaced = errors.New("replaced by a newer connection")
	errStale    = errors.New("the peer has restarted")
	errDone     = errors.New("no longer needed")
)

// conn is a connection between two nodes, from before it is dialled, or from the handshake if the other side
// dialled, until it is closed. The side that dialled sends messages and requests, the other one replies.
//
// # Many frames, few system calls
//
// A write to a socket is a system call, which takes much longer than putting a small frame together. So many
// frames share a write. A sender appends its frame to the waiting ones, and wakes the connection's writer.
// The writer first lets all goroutines run that are ready to (runtime.Gosched), since these may have frames
// to append, too. Then it writes all waiting frames. Example: 64 clients read through another node. Many of
// their requests leave with one write and arrive with one read, and so do the replies.
type conn struct {
	t        *Transport
	kind     string         // a lane's name, kindRaft or kindVisit
	lane     partition.Lane // whose limits hold: Control for Raft and visits
	peer     partition.NodeID
	outbound bool

	ctx     context.Context // ends when the connection is closed; its cause says why
	cancel  context.CancelCauseFunc
	opened  chan struct{} // closed after the handshake
	stopped chan struct{} // closed when nothing is delivered any more
	wake    chan struct{} // has a token when there may be something to write

	// The next fields come from the handshake. Transport.mu guards them until opened is closed.
	remote     Identity // of the other end
	matchesMap bool     // the map has the other end in that incarnation
	serial     uint64   // the other end's number for this connection; 0 if this side has dialled

	mu          sync.Mutex
	closed      bool
	nc          net.Conn // nil before opened is closed
	pending     [][]byte // to be written; the last element is the connection's own memory, for the next frame
	spare       []byte   // written, to be used again
	queuedBytes int      // how many bytes wait or are being written
	onWritten   []func() // to be called when the waiting frames are written, or will not be
	batch       uint64   // how many times the writer has taken the waiting frames
	calls       map[uint64]*pendingCall
	waits       map[uint64]context.CancelFunc // of the other end's Wait
	lastCallID  atomic.Uint64                 // number of the last call
}

func newConn(t *Transport, kind string, peer partition.NodeID, outbound bool) *conn {
	lane, _ := laneByName(kind)
	c := &conn{
		t: t, kind: kind, lane: lane, peer: peer, outbound: outbound,
		opened: make(chan struct{}), stopped: make(chan struct{}), wake: make(chan struct{}, 1),
		pending: make([][]byte, 1), calls: make(map[uint64]*pendingCall),
		waits: make(map[uint64]context.CancelFunc),
	}
	c.ctx, c.cancel = context.WithCancelCause(t.ctx)
	return c
}

// laneByName returns the lane of that name, or Control and false.
func laneByName(name string) (partition.Lane, bool) {
	for lane := range partition.Lane(partition.Lanes) {
		if lane.String() == name {
			return lane, true
		}
	}
	return partition.Control, false
}

// open makes a connection of nc, after the handshake. It returns false if it was closed meanwhile.
func (c *conn) open(nc net.Conn) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.closed {
		nc.Close()
		return false
	}
	c.nc = nc
	close(c.opened)
	return true
}

// close ends the connection for that reason, unless it is closed already. It does not wait for run. Nothing
// is written after it. So if the writer has not yet taken a call, the call was certainly not sent.
func (c *conn) close(reason error) {
	c.t.detach(c) // first, so that a repeated call gets a new connection
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.closed {
		return
	}
	c.closed = true
	c.cancel(reason)
	c.failCallsLocked(reason)
	if c.nc != nil {
		c.nc.Close()
	}
}

// run reads and writes frames until the connection is closed and nothing is delivered any more.
func (c *conn) run() {
	if c.kind == kindRaft {
		c.t.streams.run(c)
		return
	}
	var writer sync.WaitGroup
	writer.Go(func() { c.close(c.writeLoop()) })
	c.close(c.readLoop())
	writer.Wait()
	c.mu.Lock()
	callbacks := c.onWritten // no more come, since c is closed
	c.mu.Unlock()
	callAll(callbacks)
	reason, level := context.Cause(c.ctx), slog.LevelDebug
	if errors.Is(reason, errFrame) {
		level = slog.LevelWarn
	}
	c.t.cfg.Logger.Log(context.Background(), level, "connection closed", "peer", c.peer, "address", c.remote.Address,
		"kind", c.kind, "dialled", c.outbound, "err", reason)
	if c.kind != kindVisit && c.t.ctx.Err() == nil {
		c.t.cfg.Handler.Lost(c.peer)
	}
}

// send passes a frame to the writer, and does not wait until it is written. It returns what append returns.
func (c *conn) send(f frame, limit int) bool {
	ok := c.enqueue(f, limit)
	c.flush()
	return ok
}

// flush wakes the writer, which writes all waiting frames.
func (c *conn) flush() {
	c.mu.Lock()
	hasPending := c.queuedBytes > 0
	c.mu.Unlock()
	if !hasPending {
		return
	}
	select {
	case c.wake <- struct{}{}:
	default: // it is about to look
	}
}

// enqueue adds a frame to the waiting ones. It returns false if the connection is closed, or if more than
// limit bytes would wait. But it always accepts one frame.
func (c *conn) enqueue(f frame, limit int) bool {
	header := f.header() // with a checksum of the body, so not under the lock
	c.mu.Lock()
	defer c.mu.Unlock()
	ok := c.enqueueLocked(header, f.parts, limit)
	if ok && f.onWritten != nil {
		c.onWritten = append(c.onWritten, f.onWritten)
	}
	return ok
}

func (c *conn) enqueueLocked(header [headerSize]byte, parts [][]byte, limit int) bool {
	size := headerSize + int(binary.BigEndian.Uint32(header[:]))
	if c.closed || c.queuedBytes > 0 && c.queuedBytes+size > limit {
		return false
	}
	c.queuedBytes += size
	last := &c.pending[len(c.pending)-1]
	*last = append(*last, header[:]...)
	for _, part := range parts {
		if len(part) <= wire.MaxCopied {
			*last = append(*last, part...)
		} else {
			c.pending = append(c.pending, part, nil)
			last = &c.pending[len(c.pending)-1]
		}
	}
	return true
}

// writeLoop writes the waiting frames, and signs of life, until the connection is closed. It returns why.
func (c *conn) writeLoop() error {
	keepAlive := time.NewTimer(c.t.nextKeepAlive())
	defer keepAlive.Stop()
	for {
		select {
		case <-c.wake:
		case <-keepAlive.C:
			c.enqueue(frame{kind: frameKeepAlive}, math.MaxInt)
			keepAlive.Reset(c.t.nextKeepAlive())
		case <-c.ctx.Done():
			return context.Cause(c.ctx)
		}
		for batch, size, callbacks := c.takeBatch(); size > 0; batch, size, callbacks = c.takeBatch() {
			buf := batch[0]
			c.nc.SetWriteDeadline(time.Now().Add(c.t.ioTimeout(writeTimeoutTicks, size)))
			_, err := batch.WriteTo(c.nc)
			callAll(callbacks)
			if err != nil {
				return err
			}
			c.finishBatch(buf, size)
		}
	}
}

// nextKeepAlive returns the time until all connections send a sign of life. They do it at the same moments.
// So an idle node wakes up for it once a second, and not once for each connection.
func (t *Transport) nextKeepAlive() time.Duration {
	return keepAliveInterval - time.Since(t.startedAt)%keepAliveInterval
}

func callAll(callbacks []func()) {
	for _, f := range callbacks {
		f()
	}
}

// takeBatch returns the waiting frames, their size, 0 if there are none, and what to call when they are written.
func (c *conn) takeBatch() (batch net.Buffers, size int, callbacks []func()) {
	runtime.Gosched() // see conn
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.closed || c.queuedBytes == 0 {
		return nil, 0, nil
	}
	batch, callbacks = c.pending, c.onWritten
	c.pending = [][]byte{c.spare}
	c.spare, c.onWritten = nil, nil
	c.batch++
	return batch, c.queuedBytes, callbacks
}

// finishBatch notes that a batch is written. own is the connection's memory in it.
func (c *conn) finishBatch(buf []byte, size int) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if cap(buf) <= 4*wire.MaxCopied {
		c.spare = buf[:0]
	}
	c.queuedBytes -= size
}

// ioTimeout returns how long the other end may take to send or receive so many bytes, in keep-alive intervals
// and the time that the slowest network takes.
func (t *Transport) ioTimeout(ticks, bytes int) time.Duration {
	return time.Duration(ticks)*keepAliveInterval + time.Duration(bytes/minBytesPerSecond)*time.Second
}

// readLoop reads frames until the connection is closed. It returns the reason.
func (c *conn) readLoop() error {
	r := &deadlineReader{conn: c}
	in := bufio.NewReaderSize(r, readBufferSize)
	for {
		f, err := readFrame(in, c.lane.MaxBody(), r.reserveMemory)
		r.releaseMemory()
		if err == nil {
			err = c.dispatch(f)
		}
		if err != nil {
			return err
		}
	}
}

// deadlineReader reads from the network, and gives up when the other end is silent.
type deadlineReader struct {
	*conn
	reserved      int64     // bytes of the large frame that is being read; 0 if there is none
	frameDeadline time.Time // when that one must be here
}

func (r *deadlineReader) Read(p []byte) (int, error) {
	if !r.outbound {
		r.flush() // the replies to what was read before
	}
	deadline := time.Now().Add(r.t.ioTimeout(readTimeoutTicks, 0))
	if r.reserved > 0 && r.frameDeadline.Before(deadline) {
		deadline = r.frameDeadline
	}
	r.nc.SetReadDeadline(deadline)
	return r.nc.Read(p)
}

// reserveMemory waits until there is memory for a large frame. A peer that sends the frame too slowly is cut
// off, since others wait for that memory.
func (r *deadlineReader) reserveMemory(size int) error {
	r.flush() // as in Read
	memory := min(int64(size), r.t.cfg.FrameBytes)
	if err := r.t.frameMemory.Acquire(r.ctx, memory); err != nil {
		return err
	}
	r.reserved, r.frameDeadline = memory, time.Now().Add(r.t.ioTimeout(readTimeoutTicks, size))
	return nil
}

func (r *deadlineReader) releaseMemory() {
	r.t.frameMemory.Release(r.reserved)
	r.reserved = 0
}

func (c *conn) dispatch(f frame) error {
	switch {
	case f.kind == frameKeepAlive:
	case c.outbound && f.kind >= frameReply && f.kind <= frameLost:
		c.deliverReply(f)
	case !c.outbound && f.kind == frameRequest:
		c.handle(f)
	case !c.outbound && f.kind == frameWait && c.kind != kindVisit:
		c.handleWait(f)
	case !c.outbound && f.kind == frameCancel:
		c.cancelWait(f.callID)
	case !c.outbound && f.kind == frameMessage && c.kind != kindVisit:
		c.t.cfg.Handler.Message(c.peer, c.remote.Incarnation, c.lane, f.body)
	default:
		return fmt.Errorf("%w: kind %d does not belong here", errFrame, f.kind)
	}
	return nil
}
