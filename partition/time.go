package partition

import (
	"math/bits"
	"time"
)

// Stamp is the version of a record. It counts microseconds since 1970, and is higher than every earlier stamp
// of its partition. Only imports may have lower ones. It is the record's ETag.
type Stamp uint64

// Time is a moment by the cluster's own clock, in microseconds. All nodes share this clock, and it does not
// follow the time of day of any machine: see replica.clusterClock. 0 is no moment.
type Time uint64

// After returns the moment that comes d later, rounded up by at most a thousandth of d, and by 131 ms at most.
//
// The store indexes values by expiry, and a write removes the entry of the value that it has read before
// (Entry.Ended). If writes of a key overlap, that may be an older value. The rounding gives such writes the
// same entry, so none is left behind. It stays far below half a second, so that a TTL in whole seconds never
// reads back longer than it was set.
func (t Time) After(d time.Duration) Time {
	expiry := uint64(t) + uint64((d+time.Microsecond-1)/time.Microsecond)
	step := uint64(1) << min(max(0, bits.Len64(uint64(d/time.Microsecond))-11), 17)
	return Time((expiry + step - 1) / step * step)
}

// Until returns the time from t to end. It is 0 or less if end has passed.
func (t Time) Until(expiry Time) time.Duration { return time.Duration(expiry-t) * time.Microsecond }
