package importfile

import (
	"bufio"
	"bytes"
	"errors"
	"io"
	"regexp"
	"unicode/utf8"
)

// A .env file has no standard. This is what the dotenv libraries and Docker Compose have in common, except that
// variables are not expanded: the environment of an import is not that of the application.
//
// Messages never quote a value, because such files hold passwords.

var (
	envAssignment = regexp.MustCompile(`^[ \t\x{FEFF}]*(?:export[ \t]+)?([\pL\pN_][\pL\pM\pN_./-]*)[ \t]*=`)
	envComment    = regexp.MustCompile(`[ \t]#`)
	iniSection    = regexp.MustCompile(`^\[[^\[\]]+\]$`)
)

func readEnv(in *bufio.Reader, o *Options, emit func(Row) error) error {
	if o.Key != "" {
		return errors.New("the names of a .env file are its keys: leave --key out")
	}
	r, noted := newLineReader(in), false
	for {
		row := Row{Position: Position{Line: r.line}}
		line, err := r.readLine()
		if err == io.EOF {
			return nil
		} else if err != nil {
			return err
		}
		switch text, name := bytes.TrimSpace(line), envAssignment.FindSubmatch(line); {
		case len(text) == 0, text[0] == '#':
			continue
		case iniSection.Match(text):
			return lineErrorf(row.Line, "%.40q starts a section, which a .env file does not have: import each section by itself, with --key-prefix", text)
		case name != nil:
			row.Op.Key = string(name[1])
			if err := r.readEnvValue(&row, line[len(name[0]):]); err != nil {
				return err
			}
		default:
			row.Err = errors.New("the line is not NAME=value")
		}
		if !utf8.Valid(row.Op.Value) || row.Err != nil && !utf8.Valid(line) {
			row.Err = errNotUTF8
		}
		if !noted && bytes.Contains(row.Op.Value, []byte("${")) {
			o.notef("line %d has ${...}: variables are stored as they are written, and not expanded", row.Line)
			noted = true
		}
		if err := emit(row); err != nil {
			return err
		}
	}
}

// readLine returns the next line without its end, or io.EOF.
func (r *lineReader) readLine() (line []byte, err error) {
	for len(line) <= maxRowBytes {
		c, err := r.next()
		if c == '\n' || err == io.EOF && len(line) > 0 {
			return line, nil
		} else if err != nil {
			return nil, err
		}
		line = append(line, c)
	}
	return nil, lineErrorf(r.line, "the line is longer than %d MiB", maxRowBytes>>20)
}

var envEscapes = map[byte]byte{'n': '\n', 'r': '\r', 't': '\t', '"': '"', '\\': '\\', '$': '$'}

// readEnvValue sets the row's value from the text after "=", and from further lines if a quote is open.
func (r *lineReader) readEnvValue(row *Row, text []byte) error {
	rest := bytes.TrimLeft(text, " \t")
	if len(rest) == 0 || rest[0] != '"' && rest[0] != '\'' {
		if comment := envComment.FindIndex(text); comment != nil {
			text = text[:comment[0]]
		}
		row.Op.Value = append([]byte{}, bytes.Trim(text, " \t")...)
		return nil
	}
	quote, value, isMultiline := rest[0], []byte{}, false
	for rest = rest[1:]; len(rest) == 0 || rest[0] != quote; {
		switch {
		case len(rest) == 0:
			var err error
			if rest, err = r.readLine(); err == io.EOF || len(value) > maxRowBytes {
				return lineErrorf(row.Line, "the quote of %.80s is never closed", row.Op.Key)
			} else if err != nil {
				return err
			}
			value, isMultiline = append(value, '\n'), true
		case quote == '"' && rest[0] == '\\' && len(rest) > 1 && envEscapes[rest[1]] != 0:
			value, rest = append(value, envEscapes[rest[1]]), rest[2:]
		default:
			value, rest = append(value, rest[0]), rest[1:]
		}
	}
	switch rest = bytes.TrimSpace(rest[1:]); {
	case len(rest) == 0, rest[0] == '#':
		row.Op.Value = value
	case isMultiline: // it has swallowed the assignments in between
		return lineErrorf(row.Line, "the quote of %.80s is not closed, or text follows it", row.Op.Key)
	default:
		row.Err = errors.New("text follows the closing quote: put the whole value into one pair of quotes")
	}
	return nil
}
