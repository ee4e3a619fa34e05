package partition

import (
	"math/bits"
	"time"
)

// Stamp is a timestamp in microseconds since 1970, and serves as a record's version and ETag. It is higher than
// every earlier timestamp of its partition, except for imported records.
type Stamp uint64

// Time is an instant on the TTL clock, in microseconds. All nodes share this clock, and it follows no machine's wall
// clock: see package replica. 0 is no instant.
type Time uint64

// After returns t+d, rounded up by at most a thousandth of d, and by at most 131 ms.
//
// The store indexes values by expiry, and a write removes the index entry of the value that it read (Entry.Ended).
// If writes of a key overlap, that may be an older value. Rounding gives such writes the same index entry, so none
// is leaked. It stays far below half a second, so that a TTL in whole seconds never reads back longer than it was
// set.
func (t Time) After(d time.Duration) Time {
	expiry := uint64(t) + uint64((d+time.Microsecond-1)/time.Microsecond)
	step := uint64(1) << min(max(0, bits.Len64(uint64(d/time.Microsecond))-11), 17)
	return Time((expiry + step - 1) / step * step)
}

// Until returns the time from t to expiry. It is 0 or less if expiry has passed.
func (t Time) Until(expiry Time) time.Duration { return time.Duration(expiry-t) * time.Microsecond }
