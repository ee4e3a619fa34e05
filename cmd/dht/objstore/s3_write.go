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

// An object's size is not known in advance, and S3 allows only maxParts. Cloudflare R2 also wants them of one size. So
// parts grow only after 78 GiB, which is far more than a piece of a backup has. The buffers take 64 MiB until then, and
// 640 MiB up to the limit of 859 GiB.
const (
	firstPartSize = 16 << 20
	equalParts    = 5000
	partGrowth    = 10
	maxParts      = 10000
	partBuffers   = 4
)

const (
	// uploadPrefix has a note for each multipart upload in progress. S3's own list of uploads cannot tell ours from
	// those of other programs, or of a repository in a subfolder.
	uploadPrefix = ".uploads/"
	// uploadMetadata names the note of the upload that has made an object.
	uploadMetadata = "Dht-Upload"
)

// upload is the content of a note.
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

// digests returns the MD5, which every store checks, and the SHA-256 for the signature. Without the latter the library
// would sign in chunks, which not every store understands.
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

	defer func() { // if this fails, the note stays for the next writer
		cleanup, cancel := context.WithTimeout(context.Background(), cleanupTimeout)
		defer cancel()
		if err == nil || w.abort(cleanup, u) == nil {
			w.retry(cleanup, func() error { return w.remove(cleanup, note) })
		}
	}()

	text, _ := json.Marshal(u) // strings cannot fail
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

// putParts reads the next part while earlier ones are sent.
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

// readPart reads the part with an index into one of the buffers. With io.ReadFull, content that fails with
// io.ErrUnexpectedEOF would look complete.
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
	// An earlier attempt may have succeeded, and lost its response.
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

// abortAbandonedUploads frees the parts that earlier writers have left. No listing shows them, but they are billed.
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
		return nil // it is not ours
	}

	if err := w.checkLock(ctx); err != nil {
		return err
	}
	if err := w.abort(ctx, u); err != nil {
		return err
	}
	return w.whileLocked(ctx, func() error { return w.remove(ctx, note) })
}
