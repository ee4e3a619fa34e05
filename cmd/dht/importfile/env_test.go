package importfile

import "testing"

func TestEnv(t *testing.T) {
	check(t, map[string]example{
		"plain":          {"# settings\r\n\r\nA=1\r\nexport b.c = x y \r\nEMPTY=\r\nURL=http://h/?a=b,c#d", Options{}, "A=1\nb.c=x y\nEMPTY=\nURL=http://h/?a=b,c#d"},
		"comments":       {"A=1 # one\nB= # none\nC=\"# x\" # y\nD=#fff\n", Options{}, "A=1\nB=\nC=# x\nD=#fff"},
		"quotes":         {`A="a\n\"b\" \d"` + "\n" + `B='a\n'` + "\nC=it's\n", Options{}, "A=a\n\"b\" \\d\nB=a\\n\nC=it's"},
		"several lines":  {"A=\"x\r\n\r\nB=y\"\r\nC=1\r\n", Options{}, "A=x\n\nB=y\nC=1"},
		"variables":      {"A=${B}\n", Options{}, "note: line 1 …not expanded\nA=${B}"},
		"bad lines":      {"A=1\nsesame\nB='a'sesame\nC=3", Options{}, "A=1\nfailed: line 2: the line is not NAME=value\nfailed: line 3: text follows the closing quote: put the whole value into one pair of quotes\nC=3"},
		"an open quote":  {"A=1\nB=\"x\nC=3\n", Options{}, "refused: line 2: the quote of B is never closed"},
		"mispaired":      {"B=\"x\nC=\"3\"\n", Options{}, "refused: line 1: the quote of B is not closed…"},
		"INI sections":   {"[a]\nx=1\n[b]\nx=2\n", Options{}, `refused: line 1: "[a]" starts a section…`},
		"not UTF-8":      {"A=\xe9\n", Options{}, "refused: line 1: …--encoding…"},
		"the format set": {"sep=,\n", Options{Format: Env}, "sep=,"},
	})
}
