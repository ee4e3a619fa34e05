package objstore

import (
	"cmp"
	"context"
	"fmt"
	"net/url"
	"regexp"
	"strings"
	"time"

	"github.com/minio/minio-go/v7"
	"github.com/minio/minio-go/v7/pkg/credentials"
	"github.com/minio/minio-go/v7/pkg/s3utils"
)

// minio replaces an Amazon endpoint with the one that its own table lists for the bucket's region, and with that of
// us-east-1 if the table lacks the region. It leaves only FIPS, PrivateLink and foreign endpoints alone. This file makes
// requests go where AWS's tools would send them, and warns where that is impossible.

// globalHost is the default endpoint. Any region's buckets can be located through it.
const globalHost = "s3.amazonaws.com"

var (
	regionName = regexp.MustCompile(`^[a-z]+(-[a-z]+)+-\d+$`)
	// fipsRegion matches the regions that have FIPS endpoints: those in the United States, GovCloud and Canada.
	fipsRegion = regexp.MustCompile(`^(us|us-gov|ca)-[a-z]+-\d+$`)
)

// s3Route says where the requests for a bucket go.
type s3Route struct {
	host      string
	region    string // "" if minio looks it up
	dualStack bool   // minio's table should give a host with IPv6
	isPinned  bool   // host must bypass minio's table
}

func (cfg *s3Config) routeTo(bucket string) s3Route {
	r := s3Route{
		host:      cfg.endpoint.Host,
		region:    cmp.Or(cfg.region, s3utils.GetRegionFromURL(*cfg.endpoint)),
		dualStack: strings.Contains(cfg.endpoint.Host, ".dualstack."),
	}

	// A dot in the bucket's name breaks TLS for BUCKET.HOST, so the name goes into the path. Neither FIPS endpoints nor
	// pinned hosts allow that.
	hasDot := strings.Contains(bucket, ".")
	if r.host == globalHost {
		r.dualStack = cfg.dualStack
		useFIPS := cfg.fips && fipsRegion.MatchString(r.region) && !hasDot
		if useFIPS || isNewRegion(r.region) {
			r.host = regionalHost(r.region, useFIPS, r.dualStack)
		}
	}
	r.isPinned = r.needsPin() && !hasDot
	return r
}

// needsPin reports whether minio would send the requests to us-east-1, because it does not know the region.
func (r s3Route) needsPin() bool { return isReplaced(r.host) && isNewRegion(r.region) }

// warnUnmet calls warn for each setting that the route does not honour. None is an error, because a backup may work anyway.
func (cfg *s3Config) warnUnmet(r s3Route, warn func(message string)) {
	const setEndpoint = "set AWS_ENDPOINT_URL_S3 to such an endpoint"
	isGlobal := cfg.endpoint.Host == globalHost

	switch {
	case r.needsPin() && !r.isPinned:
		warn(fmt.Sprintf("this release cannot reach a bucket with a dot in its name in the region %s, and tries us-east-1", r.region))
	case isGlobal && r.region != "" && !regionName.MatchString(r.region):
		warn("AWS_REGION is not one of Amazon's regions: correct it, or for another store set AWS_ENDPOINT_URL")
	}

	switch {
	case !cfg.fips, strings.Contains(r.host, "fips"):
	case isGlobal:
		warn("AWS_USE_FIPS_ENDPOINT is ignored: it needs an AWS_REGION in the United States or Canada, and a bucket without a dot in its name")
	default:
		warn("AWS_USE_FIPS_ENDPOINT is ignored, because an endpoint is configured: " + setEndpoint)
	}

	switch {
	case !cfg.dualStack:
	case !r.dualStack:
		warn("AWS_USE_DUALSTACK_ENDPOINT is ignored, because an endpoint is configured: " + setEndpoint)
	case r.region == "":
		warn("the bucket's region is looked up over IPv4, despite AWS_USE_DUALSTACK_ENDPOINT: set AWS_REGION")
	case !isNewRegion(r.region) && !strings.Contains(hostInTable(r.region), ".dualstack."):
		warn("AWS_USE_DUALSTACK_ENDPOINT is ignored, because this release knows no such endpoint in the region: " + setEndpoint)
	}
}

// apply configures a client that was created for r.host.
func (r s3Route) apply(client *minio.Core) {
	client.SetS3EnableDualstack(r.dualStack) // minio's default is true, but private networks expect the IPv4 endpoints
	if r.isPinned {
		client.SetS3TransferAccelerate(r.host) // despite its name, this only fixes the host
	}
}

// isReplaced reports whether minio replaces a host with one from its table.
func isReplaced(host string) bool {
	u := url.URL{Host: host}
	return s3utils.IsAmazonEndpoint(u) && !s3utils.IsAmazonFIPSEndpoint(u) && !s3utils.IsAmazonPrivateLinkEndpoint(u)
}

// isNewRegion reports whether region is named like one of Amazon's, and is missing from minio's table.
func isNewRegion(region string) bool {
	return regionName.MatchString(region) && !strings.Contains(hostInTable(region), "."+region+".")
}

// hostInTable returns the host that minio picks for a region, preferring a dual-stack one. The table is not exported,
// but a presigned URL shows its entry, and takes no request.
func hostInTable(region string) string {
	client, err := minio.New(globalHost, &minio.Options{Region: region, Creds: credentials.NewStaticV4("id", "secret", "")})
	if err != nil {
		return ""
	}
	client.SetS3EnableDualstack(true)
	presigned, err := client.PresignedGetObject(context.Background(), "bucket", "object", time.Minute, nil)
	if err != nil {
		return ""
	}
	return presigned.Host
}

func regionalHost(region string, fips, dualStack bool) string {
	service := "s3"
	if fips {
		service += "-fips"
	}
	if dualStack {
		service += ".dualstack"
	}
	return service + "." + region + "." + domainOf(region)
}

// domainOf returns the domain of a region's endpoints. The clouds that are separate from Amazon's main one have their own.
func domainOf(region string) string {
	for prefix, domain := range map[string]string{
		"cn-": "amazonaws.com.cn", "eusc-": "amazonaws.eu", "eu-isoe-": "cloud.adc-e.uk",
		"us-iso-": "c2s.ic.gov", "us-isob-": "sc2s.sgov.gov", "us-isof-": "csp.hci.ic.gov",
	} {
		if strings.HasPrefix(region, prefix) {
			return domain
		}
	}
	return "amazonaws.com"
}

// defaultSTSEndpoint returns the endpoint that exchanges a web identity for credentials, or "" for the global one.
func defaultSTSEndpoint(region string) string {
	if !regionName.MatchString(region) {
		return ""
	}
	return "https://sts." + region + "." + domainOf(region)
}
