package objstore

import (
	"bytes"
	"cmp"
	"context"
	"crypto/md5"
	"crypto/rand"
	"crypto/sha256"
	"encoding/base64"
	"encoding/hex"
	"encoding/json"
	"errors"
	"io"
	"strings"

	"github.com/minio/minio-go/v7"
	"golang.org/x/sync/errgroup"
)

// Part sizes for multipart uploads. An object's size is not known in advance and S3 allows only maxParts, so parts must
// grow for huge objects. Cloudflare R2 requires equal parts, so they grow only after 78 GiB, far more than one piece of
// a backup. The buffers use 64 MiB until then, and 640 MiB up to the maximum object size of 859 GiB.
const (
	firstPartSize = 16 << 20
	equalParts    = 5000
	partGrowth    = 10
	maxParts      = 10000
	partBuffers   = 4
)

const (
	// uploadPrefix is the folder for notes: small objects that each record one of our multipart uploads in progress.
	// S3's own list of uploads would include those of other programs, and of repositories in subfolders.
	uploadPrefix = ".uploads/"
	// uploadMetadata is an object metadata key that identifies the multipart upload that created the object. It lets a
	// retry recognize that the upload has already completed.
	uploadMetadata = "Dht-Upload"
)

// upload identifies a multipart upload. It is stored as JSON below uploadPrefix.
type upload struct {
	Name string `json:"name"`
	ID   string `json:"id"`
}

func (w *bucketWriter) Delete(ctx context.Context, name string) error {
	if err := checkName(name); err != nil {
		return err
	}
	err := w.whileLocked(ctx, func() error { return w.remove(ctx, name) })
	return w.describe("delete", name, err)
}

func (w *bucketWriter) Put(ctx context.Context, name string, content io.Reader) error {
	if err := checkName(name); err != nil {
		return err
	}

	first, err := w.readPart(content, 0)
	if err != nil {
		return err
	}
	if first.Len() == w.partSize {
		return w.putMultipart(ctx, name, first, content)
	}

	err = w.whileLocked(ctx, func() error { return w.putWhole(ctx, name, first.Bytes()) })
	w.buffers.put(first)
	return w.describe("write", name, err)
}

// digests returns the MD5, which every store checks, and the SHA-256 for the request signature. Without the SHA-256,
// minio would use chunked signing, which some stores do not support.
func digests(data []byte) (md5Base64, sha256Hex string) {
	short := md5.Sum(data)
	long := sha256.Sum256(data)
	return base64.StdEncoding.EncodeToString(short[:]), hex.EncodeToString(long[:])
}

func (b *bucket) putWhole(ctx context.Context, name string, data []byte) error {
	md5Base64, sha256Hex := digests(data)
	options := minio.PutObjectOptions{DisableContentSha256: true}
	_, err := b.client.PutObject(ctx, b.name, b.prefix+name, bytes.NewReader(data), int64(len(data)), md5Base64, sha256Hex, options)
	return err
}

func (w *bucketWriter) putMultipart(ctx context.Context, name string, first *bytes.Buffer, rest io.Reader) (err error) {
	u := upload{Name: name}
	note := uploadPrefix + rand.Text()
	err = w.whileLocked(ctx, func() (err error) {
		options := minio.PutObjectOptions{UserMetadata: map[string]string{uploadMetadata: note}}
		u.ID, err = w.client.NewMultipartUpload(ctx, w.name, w.prefix+name, options)
		return err
	})
	if err != nil {
		return w.describe("write", name, err)
	}

	defer func() { // if the cleanup fails, the next writer finds the upload below uploadPrefix and aborts it
		cleanup, cancel := context.WithTimeout(context.Background(), cleanupTimeout)
		defer cancel()
		if err == nil || w.abort(cleanup, u) == nil {
			w.retry(cleanup, func() error { return w.remove(cleanup, note) })
		}
	}()

	text, _ := json.Marshal(u) // cannot fail for a struct of strings
	if err := w.whileLocked(ctx, func() error { return w.putWhole(ctx, note, text) }); err != nil {
		return w.describe("write", name, err)
	}

	parts, err := w.putParts(ctx, u, first, rest)
	if err != nil {
		return err
	}
	err = w.whileLocked(ctx, func() error { return w.complete(ctx, u, note, parts) })
	return w.describe("write", name, err)
}

// putParts uploads all parts of a multipart upload. It reads the next part while earlier parts are being sent.
func (w *bucketWriter) putParts(ctx context.Context, u upload, next *bytes.Buffer, rest io.Reader) ([]minio.CompletePart, error) {
	ctx, cancel := context.WithCancel(ctx)
	senders, ctx := errgroup.WithContext(ctx)
	defer senders.Wait()
	defer cancel()
	senders.SetLimit(partBuffers - 1) // the other buffer is being filled

	parts := make([]minio.CompletePart, maxParts)
	for i := range parts {
		data := next
		senders.Go(func() error {
			defer w.buffers.put(data)
			etag, err := w.putPart(ctx, u, i+1, data.Bytes())
			parts[i] = minio.CompletePart{PartNumber: i + 1, ETag: etag}
			return w.describe("write", u.Name, err)
		})
		if err := ctx.Err(); err != nil {
			return nil, cmp.Or(senders.Wait(), err)
		}

		var err error
		next, err = w.readPart(rest, i+1)
		if err != nil {
			return nil, err
		}
		if next.Len() == 0 {
			w.buffers.put(next)
			return parts[:i+1], senders.Wait()
		}
	}
	return nil, errors.New("the backup is too large for one object in S3: use a repository for each prefix, or a directory")
}

// readPart reads the next part into a buffer whose size depends on index. It avoids io.ReadFull, with which an
// io.ErrUnexpectedEOF from content would look like a short final part.
func (b *bucket) readPart(content io.Reader, index int) (*bytes.Buffer, error) {
	size := b.partSize
	if index >= equalParts {
		size *= partGrowth
	}

	part := b.buffers.get(size + bytes.MinRead)
	_, err := part.ReadFrom(io.LimitReader(content, int64(size)))
	return part, err
}

func (w *bucketWriter) putPart(ctx context.Context, u upload, number int, data []byte) (etag string, err error) {
	options := minio.PutObjectPartOptions{DisableContentSha256: true}
	options.Md5Base64, options.Sha256Hex = digests(data)
	err = w.whileLocked(ctx, func() error {
		part, err := w.client.PutObjectPart(ctx, w.name, w.prefix+u.Name, u.ID, number, bytes.NewReader(data), int64(len(data)), options)
		etag = part.ETag
		return err
	})
	return etag, err
}

func (b *bucket) complete(ctx context.Context, u upload, note string, parts []minio.CompletePart) error {
	_, err := b.client.CompleteMultipartUpload(ctx, b.name, b.prefix+u.Name, u.ID, parts, minio.PutObjectOptions{})
	if minio.ToErrorResponse(err).Code != minio.NoSuchUpload {
		return err
	}
	// An earlier attempt may have completed the upload even though its response was lost.
	info, statErr := b.client.StatObject(ctx, b.name, b.prefix+u.Name, minio.StatObjectOptions{})
	if info.UserMetadata[uploadMetadata] == note {
		return nil
	}
	return cmp.Or(ignoreCode(statErr, minio.NoSuchKey), err)
}

func (b *bucket) abort(ctx context.Context, u upload) error {
	err := b.retry(ctx, func() error { return b.client.AbortMultipartUpload(ctx, b.name, b.prefix+u.Name, u.ID) })
	return ignoreCode(err, minio.NoSuchUpload)
}

// abortAbandonedUploads aborts the multipart uploads that earlier writers left behind. Their parts do not appear in
// object listings, but are still billed.
func (w *bucketWriter) abortAbandonedUploads(ctx context.Context) error {
	notes, err := w.list(ctx, uploadPrefix)
	if err != nil {
		return err
	}
	for _, note := range notes {
		if checkName(strings.TrimPrefix(note.Key, uploadPrefix)) == nil {
			err = cmp.Or(err, w.abortNoted(ctx, note.Key))
		}
	}
	return err
}

func (w *bucketWriter) abortNoted(ctx context.Context, note string) error {
	const maxNoteSize = 8 << 10
	d := &download{ctx: ctx, bucket: w.bucket, name: note}
	defer d.Close()
	text, err := io.ReadAll(io.LimitReader(d, maxNoteSize))
	if err != nil {
		return err
	}

	var u upload
	if json.Unmarshal(text, &u) != nil || checkName(u.Name) != nil || u.ID == "" {
		return nil // not an upload record that we wrote
	}

	if err := w.checkLock(ctx); err != nil {
		return err
	}
	if err := w.abort(ctx, u); err != nil {
		return err
	}
	return w.whileLocked(ctx, func() error { return w.remove(ctx, note) })
}
