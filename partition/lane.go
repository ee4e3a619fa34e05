package partition

import "fmt"

// Lane is a kind of connection between two nodes. Each pair of nodes has one connection for each lane, so
// that large data do not delay small messages.
type Lane uint8

const (
	Control Lane = iota // beacons, grants, acknowledgements
	Small               // operations and entries of ordinary size
	Bulk                // transfers and large values

	Lanes = 3 // the number of lanes
)

// MaxBody returns the largest body, in bytes, of one message, call or reply on the lane.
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
