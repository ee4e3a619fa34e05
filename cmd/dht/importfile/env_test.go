package importfile

import (
	"strings"
	"testing"
)

func TestEnvFileParsing(t *testing.T) {
	check(t, map[string]example{
		"plain":          {"# settings\r\n\r\nA=1\r\nexport b_c = x y \r\nEMPTY=\r\nURL=http://h/?a=b,c#d", Options{}, "A=1\nb_c=x y\nEMPTY=\nURL=http://h/?a=b,c#d"},
		"comments":       {"A=1 # one\nB= # none\nC=\"# x\" # y\nD=#fff\n", Options{}, "A=1\nB=\nC=# x\nD=#fff"},
		"quotes":         {`A="a\n\"b\" \\d"` + "\n" + `B='a\n'` + "\nC=it's\n", Options{}, "A=a\n\"b\" \\d\nB=a\\n\nC=it's"},
		"several lines":  {"A=\"x\r\n\r\nB=y\"\r\nC=1\r\n", Options{}, "note: line 1 has a CR…--verbatim\nA=x\n\nB=y\nC=1"},
		"variables":      {"A=${B}\n", Options{}, "note: line 1 …not expanded\nA=${B}"},
		"bad lines":      {"A=1\nsesame\nB='a'sesame\nC=3", Options{}, "A=1\nfailed: line 2: the line is not NAME=value\nfailed: line 3: text follows the closing quote: put the whole value into one pair of quotes…\nC=3"},
		"an open quote":  {"A=1\nB=\"x\nC=3\n", Options{}, "refused: line 2: the quoted value of B is never closed…"},
		"mispaired":      {"B=\"x\nC=\"3\"\n", Options{}, "refused: line 1: the quoted value of B is not closed…"},
		"INI sections":   {"[a]\nx=1\n[b]\nx=2\n", Options{}, `refused: line 1: the line starts a section…`},
		"not UTF-8":      {"A=\xe9\n", Options{}, "refused: line 1: …--encoding…"},
		"the format set": {"sep=,\n", Options{Format: Env}, "sep=,"},
	})
}

func TestEnvDialects(t *testing.T) {
	const properties = "a.b=Jos\\u00e9\\: \\\n  \"x\" #1\n"
	check(t, map[string]example{
		"backticks":             {"A=`it's \"fine\" #1`\n", Options{}, `A=it's "fine" #1`},
		"a command":             {"A=`date`\n", Options{}, "note: line 1 …--quotes yes\nA=`date`"},
		"an escaped quote":      {`A='Baker\'s corner'`, Options{}, "A=Baker's corner"},
		"a Windows folder":      {`A='C:\dir\'`, Options{}, "note: line 1 …--escapes yes\n" + `A=C:\dir\`},
		"a Windows path":        {`A=C:\Users\new`, Options{}, `A=C:\Users\new`},
		"a quoted Windows path": {"A=1\n" + `B="C:\Users\new"`, Options{}, "refused: line 2 …--escapes no…--escapes yes"},
		"a path of escapes":     {`A="C:\temp"`, Options{}, "refused: line 1 …--escapes no…"},
		"a lower-case drive":    {`A="c:\temp\new"`, Options{}, "refused: line 1 …--escapes no…"},
		"the current folder":    {`A=".\reports\today"`, Options{}, "refused: line 1 …--escapes no…"},
		"the parent folder":     {`A="..\new"`, Options{}, "refused: line 1 …--escapes no…"},
		"a path in a variable":  {`A="%USERPROFILE%\temp"`, Options{}, "refused: line 1 …--escapes no…"},
		"a path on a server":    {`A="\\files\new"`, Options{}, "refused: line 1 …--escapes no…"},
		"a relative path":       {`A="bin\release"`, Options{}, "refused: line 1 …--escapes no…"},
		"a path in a command":   {`A="build --out d:\new"`, Options{}, "refused: line 1 …--escapes no…"},
		"a path with accents":   {`A="D:\résumé"`, Options{}, "refused: line 1 …--escapes no…"},
		"a path with spaces":    {`A="My Documents\reports"`, Options{}, "refused: line 1 …--escapes no…"},
		"a short folder name":   {`A="data\tmp"`, Options{}, "refused: line 1 …--escapes no…"},
		"the drive's root":      {`A="\temp\new"`, Options{}, "refused: line 1 …--escapes no…"},
		"a 32-bit program":      {`A="%ProgramFiles(x86)%\nodejs"`, Options{}, "refused: line 1 …--escapes no…"},
		"indented lines":        {`A="list\n\tfirst\r\nname:\tvalue"`, Options{}, "A=list\n\tfirst\r\nname:\tvalue"},
		"sentences":             {`A="Note:\nfirst.\nnext"`, Options{}, "A=Note:\nfirst.\nnext"},
		"a path, as told":       {`A="C:\Users\new"`, Options{Escapes: No}, `A=C:\Users\new`},
		"an escaped path":       {`A="C:\\Users\\new"`, Options{}, `A=C:\Users\new`},
		"properties":            {`url=http\://h`, Options{}, "note: line 1 ….properties…--quotes no --escapes yes\n" + `url=http\://h`},
		"properties, as told":   {properties, Options{Quotes: No, Escapes: Yes}, `a.b=José: "x" #1`},
		"braces in a comment":   {"# Replace {name} below\nA=1\n", Options{}, "A=1"},
		"a tab in a comment":    {"#\tsettings\nA=1\n", Options{}, "A=1"},
		"joined files":          {"A=1\n\uFEFF# more\n\uFEFF\n\uFEFFB=2\n", Options{}, "A=1\nB=2"},
		"only comments":         {"# A=1\n\n# B=2\n", Options{}, ""},
		"an object in a value":  {"A='\n{\"max\":1}\n'\n", Options{}, "A=\n{\"max\":1}\n"},
		"a record in a value":   {"A='\n{\"key\":\"k\",\"value\":\"v\"}\n'\n", Options{}, "A=\n{\"key\"…\n"},
	})
}

func TestMessagesNeverQuoteEnvValues(t *testing.T) {
	for _, text := range []string{
		"A=sesame\n", "A=x,sesame\nB=x,sesame\n", "set -a\nA=x;sesame\nB=x;sesame\n", "A=sesame\n{\"key\":\"k\",\"value\":\"v\"}\n",
		"A=`\n[sesame]\n`", "A='sesame", "A='x'sesame", "A=sesame,key,id\nB=sesame\n",
		`declare -x A="sesame,x"`, "set A=sesame;x\n", `$env:A = "sesame"`, "A: sesame,x\n", "# A=sesame\n",
	} {
		for _, o := range []Options{{}, byID, {Format: Records}, {Format: Records, Key: "id"}, {Format: JSON}, {Format: Map}, {Format: CSV}} {
			messages := strings.Join(importText(text, o).messages, "\n")
			if strings.Contains(messages, "sesame") {
				t.Errorf("%q with %+v: got %s", text, o, messages)
			}
		}
	}
}

func TestImportWarnsIfFileOfOnlyCommentsCouldBeCSV(t *testing.T) {
	const colors = "#hex,name\n#f00,red\n"
	check(t, map[string]example{
		"two columns":       {colors, Options{}, "note: …--format env…--key FIELD"},
		"one column":        {"#tag\n#go\n", Options{}, "note: …--key FIELD"},
		"one line":          {"# nothing yet\n", Options{}, ""},
		"comments, as told": {colors, Options{Format: Env}, ""},
		"a table, as told":  {colors, Options{Key: "#hex", Value: "name"}, "#f00=red"},
	})
}

func TestEnvAcceptsShellQuotedApostrophes(t *testing.T) {
	check(t, map[string]example{
		"bash":          {`export SHOP='Baker'\''s' # note`, Options{}, "SHOP=Baker's"},
		"dash":          {`A='Baker'"'"'s'"''"`, Options{}, "A=Baker's''"},
		"at both ends":  {`A=''\''x'\'''`, Options{}, "A='x'"},
		"zsh":           {`A='Bakers'\'`, Options{}, "A=Bakers'"},
		"backslashes":   {`A='a\\b'\''c\'`, Options{}, `A=a\\b'c\`},
		"several lines": {"A='x\nit'\\''s\ny'\nB=1", Options{}, "A=x\nit's\ny\nB=1"},
		"text follows":  {`A='a'\'$B`, Options{}, "failed: line 1: text follows…"},
		"never closed":  {`A='a'\''b`, Options{}, "refused: line 1: …never closed…"},
	})
}
