package partition

import (
	"math/bits"
	"time"
)

// Timestamp is a timestamp in microseconds since 1970, and serves as a record's version and ETag. It is higher than
// every earlier timestamp of its partition, except for imported records.
type Timestamp uint64

// Time is an instant on the TTL clock, in microseconds. All nodes share this clock, which advances with their monotonic
// clocks instead of tracking a wall clock; see replica/ttl_clock.go. Zero means unset.
type Time uint64

// After returns t+d, rounded up by at most a thousandth of d, and by at most 131 ms.
//
// The rounding avoids leaking entries in the store's expiry index. A write removes the index entry of the value that it
// read (Entry.PreviousExpiry), which may be an outdated value if writes of the key overlap. Rounding gives such writes the same
// index entry. It stays far below half a second, so a TTL in whole seconds never reads back longer than it was set.
func (t Time) After(d time.Duration) Time {
	expiry := uint64(t) + uint64((d+time.Microsecond-1)/time.Microsecond)
	step := uint64(1) << min(max(0, bits.Len64(uint64(d/time.Microsecond))-11), 17)
	return Time((expiry + step - 1) / step * step)
}

// Until returns the time from t to expiry. It is 0 or less if expiry has passed.
func (t Time) Until(expiry Time) time.Duration { return time.Duration(expiry-t) * time.Microsecond }
