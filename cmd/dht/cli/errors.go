package cli

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"net/http"
	"strings"

	"github.com/spf13/cobra"

	"pipelinedht/httpapi"
	"pipelinedht/httpapi/client"
	"pipelinedht/httpapi/errcode"
	"pipelinedht/httpapi/record"
)

// DescribeError returns an error message for people: what happened, and what to do. The request and the HTTP
// status of a client.Error appear only with --verbose.
func DescribeError(err error, verbose bool) string {
	text := strings.TrimPrefix(err.Error(), ErrUsage.Error()+": ")
	var reqErr *client.Error
	var pathErr *fs.PathError
	switch {
	case errors.As(err, &reqErr):
	case errors.As(err, &pathErr):
		return strings.Replace(text, pathErr.Error(), describeFileError(pathErr), 1)
	default:
		return text
	}

	plain := describeRequestError(reqErr)
	if verbose {
		plain += fmt.Sprintf(" [%s", Truncate(reqErr.Request))
		if reqErr.Status != 0 {
			plain += fmt.Sprintf(": status %d", reqErr.Status)
		}
		plain += "]"
	}
	return strings.Replace(text, reqErr.Error(), plain, 1)
}

func describeFileError(e *fs.PathError) string {
	switch {
	case errors.Is(e, fs.ErrNotExist):
		return fmt.Sprintf("there is no file or directory %s", e.Path)
	case errors.Is(e, fs.ErrPermission):
		return fmt.Sprintf("this user has no permission to use %s", e.Path)
	}
	return fmt.Sprintf("cannot %s %s: %v", e.Op, e.Path, e.Err)
}

const (
	readFirstAdvice = ": read before you retry"
	maxValueAdvice  = ". For larger values, restart the nodes one at a time with --max-value SIZE, up to 32MiB"
)

// DescribeResult says why an operation of a batch has failed.
func DescribeResult(result *record.Answer) string {
	if result.Code == errcode.ValueTooLarge {
		return result.Detail + maxValueAdvice
	}
	return result.Detail
}

// describeRequestError explains why a request failed. It strips the machine-readable prefix from the node's message.
func describeRequestError(e *client.Error) string {
	text := strings.TrimPrefix(e.Detail, httpapi.ErrConflict.Error()+": ")
	text = strings.TrimPrefix(text, httpapi.ErrNoPeer.Error()+": ")

	switch {
	case e.Status == 0:
		text = describeConnError(e.Err)
	case e.Code == errcode.NoToken: // the node's own advice is for curl
		text = "this cluster requires a token. Set DHT_TOKEN"
		if e.Permission != "" {
			text += " to one with the permission " + e.Permission
		}
	case e.Code == errcode.ValueTooLarge:
		text += maxValueAdvice
	case e.Code != "": // the node's message already says what to do
	case strings.HasPrefix(text, "<"): // an HTML error page
		text = fmt.Sprintf("a proxy responds with %q: give the address of the node itself with --addr", http.StatusText(e.Status))
	case strings.Contains(text, "HTTP request to an HTTPS server"): // net/http's error message
		text = "this node speaks https: write --addr https://HOST:PORT"
	}

	if e.Unknown && !strings.Contains(text, "may have taken effect") { // avoid repeating the warning
		text = fmt.Sprintf("%s. The request may have taken effect%s", strings.TrimSuffix(text, "."), readFirstAdvice)
	}
	return text
}

// describeConnError says why there was no response.
func describeConnError(err error) string {
	var unknownHost *net.DNSError
	var untrusted *tls.CertificateVerificationError
	var wrongName x509.HostnameError
	var dial *net.OpError

	switch {
	case errors.Is(err, errConnRefused) && errors.As(err, &dial) && dial.Addr != nil:
		return fmt.Sprintf("no node responds at %s. If your cluster has other nodes, name one: --addr HOST:PORT. "+
			"If there was a node, restart it. To bootstrap a new, empty cluster: dht serve --data-dir DIR", dial.Addr)
	case errors.As(err, &unknownHost) && unknownHost.IsNotFound:
		return fmt.Sprintf("there is no host named %q: check --addr", unknownHost.Name)
	case errors.Is(err, http.ErrSchemeMismatch):
		return "this node speaks http, not https: write --addr http://HOST:PORT"
	case errors.As(err, &wrongName):
		return fmt.Sprintf("the node's certificate is not valid for %q: use a name or address that it has, or add this one to it", wrongName.Host)
	case errors.As(err, &untrusted):
		return fmt.Sprintf("the node's certificate is not trusted: %v. Set DHT_CA to the file of the CA that signed it", untrusted.Err)
	case errors.Is(err, context.DeadlineExceeded):
		return "timed out: see 'dht status', or raise --timeout"
	case errors.Is(err, context.Canceled):
		return "interrupted"
	}
	return err.Error()
}

// IsBadTLS reports whether a request has failed because the node and this program disagree about TLS.
func IsBadTLS(err error) bool {
	_, untrusted := errors.AsType[*tls.CertificateVerificationError](err)
	return untrusted || errors.Is(err, http.ErrSchemeMismatch)
}

// HTTPStatus returns the HTTP status that a request failed with, or 0 if err is not an error response.
func HTTPStatus(err error) int {
	var reqErr *client.Error
	if errors.As(err, &reqErr) {
		return reqErr.Status
	}
	return 0
}

// adviseRerun rewrites the message for an unknown outcome if --idempotency-key was given. A retry is safe then, so it
// advises running the command again instead of reading first.
func adviseRerun(cmd *cobra.Command, message string) string {
	if !cmd.Flags().Changed("idempotency-key") {
		return message
	}
	return strings.TrimSuffix(message, readFirstAdvice) + ": run this again within 5 minutes, with the same --idempotency-key"
}
