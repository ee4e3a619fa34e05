package importfile

import (
	"archive/tar"
	"archive/zip"
	"bytes"
	"compress/gzip"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/klauspost/compress/zstd"
	"github.com/ulikunitz/xz"
)

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

var compressors = map[string]func(io.Writer) io.WriteCloser{
	"gzip": func(w io.Writer) io.WriteCloser { return gzip.NewWriter(w) },
	"zstd": func(w io.Writer) io.WriteCloser { return must(zstd.NewWriter(w)) },
	"xz":   func(w io.Writer) io.WriteCloser { return must(xz.WriterConfig{DictCap: 1 << 12}.NewWriter(w)) },
}

func compress(name, text string) string {
	var out bytes.Buffer
	w := compressors[name](&out)
	io.WriteString(w, text)
	w.Close()
	return out.String()
}

// bzipped is A=1. Go has no compressor for bzip2.
const bzipped = "\x42\x5a\x68\x39\x31\x41\x59\x26\x53\x59\xc2\x1c\x71\x8d\x00\x00\x01\x0c\x00\x20\x02\x20\x00\x20\x00\x21\x98\x19\x81\x61\x77\x24\x53\x85\x09\x0c\x21\xc7\x18\xd0"

func TestCompressedFiles(t *testing.T) {
	var long strings.Builder
	for i := range 1000 {
		fmt.Fprintf(&long, "K%d=%s.\n", i, strings.Repeat(fmt.Sprint(i), 200))
	}
	for name := range compressors {
		expect(t, name, read(compress(name, "\xff\xfeA\x00=\x001\x00"), Options{}), "A=1")
		expect(t, name+" twice", read(compress(name, "A=1\n")+compress(name, "B=2\n"), Options{}), "A=1\nB=2")
		whole := compress(name, long.String())
		for _, length := range []int{8, len(whole) * 9 / 10, len(whole) - 1} {
			lines := strings.Split(strings.TrimSpace(read(whole[:length], Options{})), "\n")
			expect(t, name+" truncated", lines[len(lines)-1], "…truncated or corrupt…")
			if len(lines) > 1 && !strings.HasSuffix(lines[len(lines)-2], ".") {
				t.Errorf("%s: a part of a row was read: %s", name, lines[len(lines)-2])
			}
		}
	}
	expect(t, "bzip2", read(bzipped, Options{}), "A=1")
	expect(t, "a backup", read(compress("zstd", `{"event":"backup","format":1}`), Options{}), "refused: …dht restore…")
}

func TestOpenReadsSingleFileZipAndRejectsOtherBinaries(t *testing.T) {
	for names, want := range map[string]string{
		"d/ d/a __MACOSX/._a":                 "A=1",
		"a .DS_Store d/Thumbs.db ._a":         "A=1",
		".env":                                "A=1",
		"a b":                                 "refused: the zip archive has 2 files…",
		"[Content_Types].xml xl/workbook.xml": "refused: the file is a workbook…",
	} {
		file := must(os.Create(filepath.Join(t.TempDir(), "file")))
		defer file.Close()
		w := zip.NewWriter(file)
		for name := range strings.FieldsSeq(names) {
			io.WriteString(must(w.Create(name)), "A=1")
		}
		w.Close()

		must(file.Seek(0, io.SeekStart))
		expect(t, names, describe(Options{}, func(o Options) (*Source, error) { return Open(file, o) }), want)
	}

	var archive bytes.Buffer
	tar.NewWriter(&archive).WriteHeader(&tar.Header{Name: "a.csv"})
	check(t, map[string]example{
		"tar":           {compress("gzip", archive.String()), byID, "refused: the file is a tar archive…"},
		"zip in a pipe": {"PK\x03\x04", byID, "refused: …name the file"},
		"xls":           {"\xd0\xcf\x11\xe0\xa1\xb1", byID, "refused: the file is a workbook…"},
		"a database":    {"SQLite format 3\x00", byID, "refused: the file is not text…"},
		"YAML":          {"a: 1\nb: 2\n", Options{}, "refused: the file is not JSON, a table or a .env file…"},
	})
}

// Each file has two concatenated streams, so truncating it exactly between them leaves a valid file.
func TestTruncatedCompressedFileIsDetectedAtEveryOffset(t *testing.T) {
	const text = "A=1\nB=2\nC=3\n"
	var xzBlocks, zstdBlocks bytes.Buffer
	x := must(xz.WriterConfig{DictCap: 1 << 12, BlockSize: 4}.NewWriter(&xzBlocks))
	z := must(zstd.NewWriter(&zstdBlocks, zstd.WithEncoderCRC(false), zstd.WithWindowSize(1<<10)))
	for line := range strings.Lines(text) {
		io.WriteString(x, line)
		io.WriteString(z, line)
		z.Flush()
	}
	x.Close()
	z.Close()

	for name, stream := range map[string]string{
		"gzip": compress("gzip", text), "bzip2": bzipped, "xz": xzBlocks.String(),
		"zstd": compress("zstd", text), "zstd without a checksum": zstdBlocks.String(),
		"gzip with a name": namedGzip(text),
	} {
		file := stream + stream
		for length := 1; length <= len(file); length++ {
			got := importText(file[:length], Options{})
			isWhole := length%len(stream) == 0
			if got.failed == isWhole {
				t.Errorf("%s, %d of %d bytes: got %+v", name, length, len(file), got)
			}
		}
	}

	expect(t, "xz with padding", read(xzBlocks.String()+strings.Repeat("\x00", 8192), Options{}), text)
}

func namedGzip(text string) string {
	var out bytes.Buffer
	w := gzip.NewWriter(&out)
	w.Name = "a.env"
	io.WriteString(w, text)
	w.Close()
	return out.String()
}

func TestTruncatedZipIsDetectedAtEveryOffset(t *testing.T) {
	file := must(os.Create(filepath.Join(t.TempDir(), "file")))
	defer file.Close()
	w := zip.NewWriter(file)
	io.WriteString(must(w.Create("a")), "A=1\nB=2\n")
	w.Close()
	for length := must(file.Stat()).Size() - 1; length > 0; length-- {
		if err := file.Truncate(length); err != nil {
			t.Fatal(err)
		}
		must(file.Seek(0, io.SeekStart))
		expect(t, fmt.Sprint(length, " bytes"), describe(Options{}, func(o Options) (*Source, error) { return Open(file, o) }), "refused: …")
	}
}

func TestZstdFileWith256MiBWindowCanBeRead(t *testing.T) {
	const frame = "\x28\xb5\x2f\xfd\x00\x90\x19\x00\x00A=1" // of zstd --long=28 --no-check
	expect(t, "256 MiB", read(frame, Options{}), "A=1")
}
