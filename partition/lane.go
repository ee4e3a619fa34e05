package partition

import "fmt"

// Lane is a traffic class. Each pair of nodes has one connection for each lane, so that bulk data cannot block small
// messages (head-of-line blocking).
type Lane uint8

const (
	Control Lane = iota // heartbeats, lease grants, acknowledgements
	Small               // operations and entries of ordinary size
	Bulk                // transfers and large values

	Lanes = 3 // the number of lanes
)

// MaxBody returns the maximum size in bytes of one message, request or response on the lane.
func (l Lane) MaxBody() int {
	if l == Bulk {
		return 64 << 20
	}
	return 1 << 20
}

// String returns the lane's name in handshakes and logs.
func (l Lane) String() string {
	switch l {
	case Control:
		return "control"
	case Small:
		return "small"
	case Bulk:
		return "bulk"
	}
	return fmt.Sprintf("lane %d", uint8(l))
}
