package importfile

import (
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"time"

	"pipelinedht/httpapi"
)

// The names of fields decide only what is advised, and never what is stored.
var (
	// ttlName matches the usual names for the seconds that a value has left.
	ttlName = regexp.MustCompile(`(?i)^((expiration_?)?ttl(_?seconds)?|expires_?in)$`)
	// expiryName also matches those that may have another unit, or a date.
	expiryName = regexp.MustCompile(`(?i:expir|(^|[^a-z])p?ttl)|[a-z](TTL|Ttl)`)
)

// reportUnusedTTL warns if one of the fields that are not stored may say when the value expires.
func reportUnusedTTL(unused []string, o *Options) {
	if o.TTL != "" || slices.Equal(unused, o.lastUnused) {
		return
	}
	o.lastUnused = unused

	if i := slices.IndexFunc(unused, ttlName.MatchString); i >= 0 {
		o.warnf("the field %q is left out, so the values never expire: if they should, add --ttl-field %[1]s", unused[i])
	} else if i := slices.IndexFunc(unused, expiryName.MatchString); i >= 0 {
		o.warnf("the field %.80q is left out, so the values never expire: if they should, give the seconds that remain "+
			"in --ttl-field; if it is a Unix time, %s", unused[i], recipeAdvice)
	}
}

// parseTTL parses seconds or a duration. It rounds up to whole seconds, which is what a record can say.
func parseTTL(text string, o *Options) (time.Duration, error) {
	seconds, err := strconv.ParseFloat(text, 64)
	if text == "" || (err == nil && seconds == 0) {
		return 0, nil
	}

	if seconds == -1 {
		return 0, checkRedisNoExpiry(o)
	}

	ttl, err := httpapi.ParseTTL(text)
	if err != nil {
		return 0, fmt.Errorf("invalid ttl %.80s: %w", text, err)
	}

	rounded := (ttl + time.Second - 1).Truncate(time.Second)
	if rounded != ttl {
		o.change(unitTTL)
	}
	return rounded, nil
}

// checkRedisNoExpiry accepts a TTL of -1 in another program's field. In our own records it means that the value has expired.
func checkRedisNoExpiry(o *Options) error {
	if o.TTL == "" {
		return errors.New("invalid ttl -1: if it means no expiry, as in Redis, leave it out, " +
			"or import with --key key --value value --ttl-field ttl")
	}
	o.warnf("a TTL of -1 is read as no expiry, as in Redis: if such values have expired, remove their rows")
	return nil
}
