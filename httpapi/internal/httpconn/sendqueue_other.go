//go:build !linux

package httpconn

import "net"

// sendQueueBytes returns 0, which stands for unknown. Bytes then count as moved once they are written.
func sendQueueBytes(net.Conn) int { return 0 }
