package importfile

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"strings"
	"unicode/utf8"

	"golang.org/x/text/encoding"
	"golang.org/x/text/encoding/htmlindex"
	"golang.org/x/text/encoding/ianaindex"
	"golang.org/x/text/encoding/unicode"
	"golang.org/x/text/encoding/unicode/utf32"
	"golang.org/x/text/transform"
)

const byteOrderMark = "\uFEFF"

// errNotUTF8 asks instead of guessing, because the same bytes are valid in most legacy encodings.
var errNotUTF8 = errors.New("the text is not UTF-8: name its encoding, such as --encoding windows-1252 " +
	"(Excel in Western Europe and the Americas), windows-1251, shift_jis, gbk or macintosh")

// CheckEncoding returns an error unless name is a known encoding.
func CheckEncoding(name string) error {
	_, err := encodingNamed(name)
	return err
}

func encodingNamed(name string) (encoding.Encoding, error) {
	if e, err := htmlindex.Get(name); err == nil && e != encoding.Replacement {
		return e, nil
	}
	if e, _ := ianaindex.IANA.Encoding(name); e != nil { // it also has the code pages of MS-DOS
		return e, nil
	}
	return nil, errors.New("unknown encoding: give one such as windows-1252, iso-8859-2, shift_jis, cp850 or utf-16le")
}

// decode returns the text of in as UTF-8, without a byte-order mark. A mark overrides the named encoding.
func decode(in io.Reader, o *Options) (text io.Reader, transcoded bool, err error) {
	start, in, err := peek(in, 4)
	if err != nil {
		return nil, false, err
	}
	var e encoding.Encoding
	switch start := string(start); {
	case strings.HasPrefix(start, byteOrderMark):
		_, err = io.CopyN(io.Discard, in, int64(len(byteOrderMark)))
		return in, false, err
	case start == "\xff\xfe\x00\x00", start == "\x00\x00\xfe\xff":
		e = utf32.UTF32(utf32.LittleEndian, utf32.ExpectBOM)
	case strings.HasPrefix(start, "\xff\xfe"), strings.HasPrefix(start, "\xfe\xff"):
		e = unicode.UTF16(unicode.LittleEndian, unicode.ExpectBOM)
	case o.Encoding != "":
		return decodeNamed(in, o)
	// Without a mark, UTF-16 shows by the zero byte of each Latin letter.
	case len(start) == 4 && start[0] != 0 && start[1] == 0 && start[2] != 0 && start[3] == 0:
		e = unicode.UTF16(unicode.LittleEndian, unicode.IgnoreBOM)
	case len(start) == 4 && start[0] == 0 && start[1] != 0 && start[2] == 0 && start[3] != 0:
		e = unicode.UTF16(unicode.BigEndian, unicode.IgnoreBOM)
	default:
		return in, false, nil
	}
	return e.NewDecoder().Reader(in), true, nil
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
		o.notef("the file looks like UTF-8, but is read as %s: if its text comes out garbled, leave --encoding out", name)
	}
	return transform.NewReader(in, transform.Chain(e.NewDecoder(), strictDecoding{name: name})), true, nil
}

// looksLikeUTF8 reports whether text has characters beyond ASCII, and all are valid UTF-8. In other encodings that
// is rare. The last character may be cut off.
func looksLikeUTF8(text []byte) bool {
	text = text[:bytes.LastIndexFunc(text, func(r rune) bool { return r < utf8.RuneSelf })+1]
	return utf8.Valid(text) && utf8.RuneCount(text) < len(text)
}

// strictDecoding fails at U+FFFD, which a decoder silently writes for bytes that its encoding does not have.
type strictDecoding struct {
	transform.NopResetter
	name string
}

// Transform implements transform.Transformer. src has whole characters, because it comes from a decoder.
func (s strictDecoding) Transform(dst, src []byte, _ bool) (nDst, nSrc int, err error) {
	if i := bytes.Index(src, []byte(string(utf8.RuneError))); i >= 0 {
		src, err = src[:i], fmt.Errorf("the file has bytes that are not %s: check --encoding", s.name)
	}
	n := copy(dst, src)
	if n < len(src) {
		err = transform.ErrShortDst
	}
	return n, n, err
}
