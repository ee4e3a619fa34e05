package importfile

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"io"
	"strings"
	"unicode/utf8"

	"golang.org/x/text/encoding"
	"golang.org/x/text/encoding/htmlindex"
	"golang.org/x/text/encoding/ianaindex"
	"golang.org/x/text/encoding/unicode"
	"golang.org/x/text/transform"
)

const byteOrderMark = "\uFEFF"

// errNotUTF8 asks the user to name the encoding. Guessing is unsafe, because the same bytes are valid in most legacy
// encodings.
var errNotUTF8 = errors.New("the text is not UTF-8: name its encoding, such as --encoding windows-1252 " +
	"(Excel in Western Europe and the Americas), windows-1251, shift_jis, gbk or macintosh")

// CheckEncoding returns an error unless name is a known encoding.
func CheckEncoding(name string) error {
	_, err := encodingNamed(name)
	return err
}

// encodingAliases maps encoding names that Python and iconv accept, but the HTML and IANA indexes do not. The keys omit
// hyphens.
var encodingAliases = map[string]string{
	"utf8sig": "utf-8", "utf16": "utf-16", "utf16le": "utf-16le", "utf16be": "utf-16be", "macroman": "macintosh",
	"latin9": "iso-8859-15", "cp932": "shift_jis", "cp949": "euc-kr", "cp950": "big5",
}

// encodingNamed looks up an encoding, and accepts variant spellings such as latin1, latin-1 and latin_1.
func encodingNamed(name string) (encoding.Encoding, error) {
	hyphenated := strings.ReplaceAll(strings.ToLower(name), "_", "-")
	joined := strings.ReplaceAll(hyphenated, "-", "")
	for _, spelling := range []string{name, hyphenated, cmp.Or(encodingAliases[joined], joined)} {
		if e, err := htmlindex.Get(spelling); err == nil && e != encoding.Replacement {
			return e, nil
		}
		if e, err := ianaindex.IANA.Encoding(spelling); err == nil && e != nil { // IANA also has the MS-DOS code pages
			return e, nil
		}
	}
	return nil, errors.New("unknown encoding: give one such as windows-1252, iso-8859-2, shift_jis, cp850 or utf-16le")
}

// wideMarks are the byte-order marks of UTF-32 and UTF-16. UTF-32LE must come first, because its mark starts with the
// mark of UTF-16LE.
var wideMarks = []struct {
	mark    string
	decoder wideDecoder
}{{"\xff\xfe\x00\x00", utf32LE}, {"\x00\x00\xfe\xff", utf32BE}, {"\xff\xfe", utf16LE}, {"\xfe\xff", utf16BE}}

// decode returns the text of in as UTF-8, without a byte-order mark. A mark overrides the named encoding.
func decode(in io.Reader, o *Options) (text io.Reader, transcoded bool, err error) {
	start, in, err := peek(in, 4)
	if err != nil {
		return nil, false, err
	}

	for _, wide := range wideMarks {
		if bytes.HasPrefix(start, []byte(wide.mark)) {
			_, err = io.CopyN(io.Discard, in, int64(len(wide.mark)))
			return transform.NewReader(in, wide.decoder), true, err
		}
	}

	switch {
	case bytes.HasPrefix(start, []byte(byteOrderMark)):
		_, err = io.CopyN(io.Discard, in, int64(len(byteOrderMark)))
		return in, false, err
	case o.Encoding != "":
		return decodeNamed(in, o)
	// Without a byte-order mark, detect UTF-16 by the zero byte in each Latin character.
	case len(start) == 4 && start[0] != 0 && start[1] == 0 && start[2] != 0 && start[3] == 0:
		return transform.NewReader(in, utf16LE), true, nil
	case len(start) == 4 && start[0] == 0 && start[1] != 0 && start[2] == 0 && start[3] != 0:
		return transform.NewReader(in, utf16BE), true, nil
	}
	return in, false, nil
}

func decodeNamed(in io.Reader, o *Options) (text io.Reader, transcoded bool, err error) {
	name := o.Encoding
	e, err := encodingNamed(name)
	if err != nil || e == unicode.UTF8 {
		return in, false, err
	}

	start, in, err := peek(in, headBytes)
	if err != nil {
		return nil, false, err
	}
	if looksLikeUTF8(start) {
		o.warnf("the file looks like UTF-8, but is read as %s: if its text comes out garbled, leave --encoding out", name)
	}
	return transform.NewReader(in, transform.Chain(e.NewDecoder(), strictDecoding{name: name})), true, nil
}

// looksLikeUTF8 reports whether text is valid UTF-8 and contains non-ASCII characters, which is unlikely for text in
// another encoding. The last character may be truncated.
func looksLikeUTF8(text []byte) bool {
	text = text[:bytes.LastIndexFunc(text, func(r rune) bool { return r < utf8.RuneSelf })+1]
	return utf8.Valid(text) && utf8.RuneCount(text) < len(text)
}

// strictDecoding returns an error at the first U+FFFD, which decoders silently substitute for invalid bytes.
type strictDecoding struct {
	transform.NopResetter
	name string
}

// Transform implements transform.Transformer. src has whole characters, because it comes from a decoder.
func (s strictDecoding) Transform(dst, src []byte, _ bool) (nDst, nSrc int, err error) {
	i := bytes.Index(src, []byte(string(utf8.RuneError)))
	if i >= 0 {
		src = src[:i]
		err = fmt.Errorf("the file has bytes that are not %s: check --encoding", s.name)
	}

	n := copy(dst, src)
	if n < len(src) {
		err = transform.ErrShortDst
	}
	return n, n, err
}
