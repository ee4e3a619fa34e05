package importfile

import "testing"

func TestPythonEncodingNamesAreAccepted(t *testing.T) {
	for name, text := range map[string]string{
		"latin-1": "A=\xe9", "Latin_1": "A=\xe9", "cp-1252": "A=\xe9", "iso8859_15": "A=\xe9", "mac_roman": "A=\x8e",
		"utf_8": "A=é", "utf-8-sig": "A=é", "utf-16-le": "A\x00=\x00\xe9\x00",
	} {
		expect(t, name, read(text, Options{Encoding: name}), "A=é")
	}
}

func TestInvalidCharacterIsNotSilentlyReplaced(t *testing.T) {
	const start = "\xff\xfeA\x00=\x00"
	check(t, map[string]example{
		"half a unit":    {start + "x", Options{}, "refused: …truncated"},
		"half a pair":    {start + "\x3d\xd8", Options{}, "refused: …truncated"},
		"without a mark": {"\x00A\x00=\x00", Options{}, "refused: …truncated"},
		"UTF-32":         {"\xff\xfe\x00\x00A\x00\x00\x00=\x00\x00\x00x\x00", Options{}, "refused: …truncated"},
		"unpaired":       {start + "\x3d\xd8x\x00", Options{}, "refused: …corrupt…0xd83d"},
		"a real U+FFFD":  {start + "\xfd\xff\x3d\xd8\x00\xde", Options{}, "A=\uFFFD😀"},
	})
}
