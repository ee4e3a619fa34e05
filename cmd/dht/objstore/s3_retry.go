package objstore

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io/fs"
	"math/rand/v2"
	"net/http"
	"time"

	"github.com/minio/minio-go/v7"
	"github.com/minio/minio-go/v7/pkg/credentials"

	"pipelinedht/partition/excerpt"
	"pipelinedht/partition/notify"
)

// We disable minio's own retries. They cover neither interrupted responses nor the requests for the region and
// credentials, and they would continue after the lock is lost.
const (
	maxAttempts  = 7
	firstBackoff = 200 * time.Millisecond
	// maxOutage is how long a request waits for a store that has worked before.
	maxOutage = 5 * time.Minute
)

// retry is like retryBriefly, but keeps trying for up to maxOutage if an earlier request has succeeded. Before any
// success it fails sooner, because a wrong endpoint is more likely than an outage.
func (b *bucket) retry(ctx context.Context, attempt func() error) error {
	start := time.Now()
	for {
		err := retryBriefly(ctx, attempt)
		if err == nil {
			b.hasSucceeded.Store(true)
			b.isOutageReported.Store(false)
			return nil
		}

		isOutage := isTransient(err) && b.hasSucceeded.Load() && ctx.Err() == nil
		if !isOutage || time.Since(start) >= maxOutage {
			return err
		}
		if !b.isOutageReported.Swap(true) {
			b.notify(fmt.Sprintf("waiting up to %.0f minutes for %s: %v", maxOutage.Minutes(), b, explain(err)))
		}
	}
}

// retryBriefly calls attempt with exponential backoff until it succeeds, fails permanently, or has failed maxAttempts
// times.
func retryBriefly(ctx context.Context, attempt func() error) error {
	backoff := firstBackoff
	for attempts := 1; ; attempts++ {
		err := attempt()
		if err == nil || !isTransient(err) || attempts == maxAttempts {
			return err
		}
		if !notify.Sleep(ctx, backoff+rand.N(backoff)) {
			return context.Cause(ctx)
		}
		backoff *= 2
	}
}

func isTransient(err error) bool {
	if response, ok := errors.AsType[minio.ErrorResponse](err); ok {
		switch response.StatusCode {
		case http.StatusRequestTimeout, http.StatusTooManyRequests:
			return true
		case http.StatusBadRequest:
			return response.Code == "RequestTimeout" || response.Code == "BadDigest" || response.Code == "ExpiredToken"
		}
		// CompleteMultipartUpload can return an error in the body of a 200 response.
		return response.StatusCode >= http.StatusInternalServerError || response.StatusCode < http.StatusMultipleChoices
	}

	_, isUntrusted := errors.AsType[*tls.CertificateVerificationError](err)
	_, isLocal := errors.AsType[*fs.PathError](err)
	_, isSetup := errors.AsType[setupError](err)
	isFinal := errors.Is(err, http.ErrSchemeMismatch) || errors.Is(err, ErrLockLost) || errors.Is(err, errCannotResume)
	return !isUntrusted && !isLocal && !isSetup && !isFinal
}

// remedies says what to do about the usual error codes of S3.
var remedies = map[string]string{
	"AccessDenied":                 "check the credentials, and the bucket's policy",
	"InvalidAccessKeyId":           "check AWS_ACCESS_KEY_ID and AWS_ENDPOINT_URL",
	"SignatureDoesNotMatch":        "check AWS_SECRET_ACCESS_KEY",
	"NoSuchBucket":                 "create the bucket first",
	"PermanentRedirect":            "set AWS_REGION to the bucket's region",
	"AuthorizationHeaderMalformed": "set AWS_REGION to the bucket's region",
	"RequestTimeTooSkewed":         "set this machine's clock",
	"PreconditionFailed":           "the object was replaced while it was read",
	"InvalidObjectState":           "restore the object from its archive class first",
}

// deniedError is an fs.ErrPermission with a message of its own.
type deniedError struct{ error }

func (deniedError) Unwrap() error { return fs.ErrPermission }

// explain rewords a minio error for users. It keeps the server's error code but drops the message, in which servers and
// proxies may echo the request's credentials.
func explain(err error) error {
	if refusal, ok := errors.AsType[credentials.ErrorResponse](err); ok {
		return fmt.Errorf("STS returned %s: check AWS_ROLE_ARN and the role's trust policy", excerpt.Of(refusal.STSError.Code))
	}
	if _, ok := errors.AsType[*tls.CertificateVerificationError](err); ok {
		return fmt.Errorf("%v: for a private CA, set AWS_CA_BUNDLE", err)
	}

	response, isResponse := errors.AsType[minio.ErrorResponse](err)
	switch {
	case errors.Is(err, ErrLocked), errors.Is(err, ErrLockLost), errors.Is(err, context.Canceled):
		return err
	case !isResponse: // drop the error chain, so that a missing token file or broken connection is not mistaken for corruption
		return errors.New(err.Error())
	case response.Code == minio.NoSuchKey:
		return fs.ErrNotExist
	case response.Code == "AccessDenied", response.Code == "InvalidObjectState":
		return deniedError{fmt.Errorf("S3 returned %s: %s", response.Code, remedies[response.Code])}
	case remedies[response.Code] != "":
		return fmt.Errorf("S3 returned %s: %s", response.Code, remedies[response.Code])
	}
	return fmt.Errorf("S3 returned %s", excerpt.Of(response.Code))
}
