package importfile

import (
	"encoding/base64"
	"strings"
	"time"
)

// Exports from other stores use our field names with different meanings, such as a base64 "value". This file recognizes
// them, so that messages can point to the migration guide. It does not affect what is stored.

const (
	recipeAdvice = "convert the file with jq, as described in docs/guides/migration.md"

	consulAdvice = "if this is from Consul, its values are in base64, which dht import does not decode: " + recipeAdvice
	etcdAdvice   = "if this is from etcd, its keys and values are in base64, which dht import does not decode: " + recipeAdvice

	cloudflareAdvice = `if this is from Cloudflare, values with "base64":true are in base64, which dht import does not decode: ` + recipeAdvice
)

// exportAdvice returns conversion advice if the member names look like a Consul, etcd or Cloudflare export, and otherwise "".
func exportAdvice(names []string) string {
	has := func(name string) bool { return findName(names, name) >= 0 }
	switch {
	case has("flags") && has("key") && has("value"):
		return consulAdvice
	case has("mod_revision") && has("key"), has("kvs") && has("header"):
		return etcdAdvice
	case has("base64") && has("key") && has("value"):
		return cloudflareAdvice
	}
	return ""
}

// reportEncodedValue warns if a value from such an export is about to be stored still base64-encoded.
func reportEncodedValue(obj object, o *Options) {
	i := findName(obj.names, "value")
	if i < 0 || obj.values[i][0] != '"' {
		return
	}
	advice := exportAdvice(obj.names)
	isPlainText := advice == cloudflareAdvice && string(obj.values[findName(obj.names, "base64")]) != "true"
	if advice == "" || isPlainText {
		return
	}

	if _, err := base64.StdEncoding.DecodeString(strings.Trim(string(obj.values[i]), `"`)); err == nil {
		o.warnf("the values are stored without decoding; %s", advice)
	}
}

// reportUnixTime warns if a TTL is so large that it is probably a Unix expiry time, as DynamoDB and memcached use.
func reportUnixTime(row *Row, o *Options) {
	const earliest, year = 1e9 * time.Second, 365 * 24 * time.Hour // Unix time 1e9 is in 2001
	if row.Err == nil && row.Op.TTL >= earliest {
		o.warnf("line %d has a TTL of %d years: if the number is a Unix time, %s", row.Line, row.Op.TTL/year, recipeAdvice)
	}
}
