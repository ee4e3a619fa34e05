package importfile

import (
	"bufio"
	"errors"
	"io"
	"unicode/utf8"
)

// readJSON reads objects that stand in arrays or one after another, indented or not.
func readJSON(in *bufio.Reader, o *Options, emit func(Row) error) error {
	r := objectReader{jsonScanner: newJSONScanner(in), options: o, emit: emit}
	for {
		c, err := r.peek()
		switch {
		case err == io.EOF:
			return nil
		case err != nil:
		case c == '[':
			err = r.eachItem('[', ']', r.readObject)
		case c == '{':
			err = r.readObject()
		case c == ',':
			err = r.expect(',')
		default:
			err = r.unexpected("an array or an object")
		}
		if err != nil {
			return err
		}
	}
}

// readWrappedArray reads the rows of an object such as {"count":2,"users":[{…},{…}]}, as many APIs return it.
func readWrappedArray(in *bufio.Reader, o *Options, emit func(Row) error) error {
	r := objectReader{jsonScanner: newJSONScanner(in), options: o, emit: emit}
	var arrays []string
	err := r.eachMember(func(name string, line int) error {
		if !r.atArrayOfObjects() {
			_, err := r.value()
			return err
		}
		if arrays = append(arrays, name); len(arrays) > 1 {
			return lineErrorf(line, "the file has several arrays of objects, %s: put each into a file of its own", listNames(arrays))
		}
		o.notef("the rows are those of %.80q; the other members of the file are not imported", name)
		return r.eachItem('[', ']', r.readObject)
	})
	if err != nil {
		return err
	}
	return r.expectEnd()
}

// objectReader makes rows of JSON objects.
type objectReader struct {
	*jsonScanner
	options *Options
	emit    func(Row) error
	started bool
}

func (r *objectReader) readObject() error {
	line := r.line
	text, err := r.value()
	if err != nil {
		return err
	}
	row := objectRow(line, text, r.options)
	obj, notObject := object{}, error(nil)
	if row.Err != nil {
		if obj, notObject = parseObject(text); notObject != nil {
			row.Err = notObject
		}
		// If the first item is no record at all, neither are the others, and one message is enough.
		if !r.started && r.options.Key == "" && !isRecord(obj.names) {
			return lineErrorf(line, "%w", row.Err)
		}
	}
	if r.started = true; row.Op.IsOfNoKey() {
		return nil
	}
	return r.emit(row)
}

// readMap reads one object, whose members are the keys and values.
func readMap(in *bufio.Reader, o *Options, emit func(Row) error) error {
	if o.Key != "" {
		return errors.New("the members of a map are its keys: leave --key out")
	}
	s := newJSONScanner(in)
	err := s.eachMember(func(name string, line int) error {
		raw, err := s.value()
		if err != nil {
			return err
		}
		row := Row{Position: Position{Line: line}}
		if row.Op.Key = name; utf8.Valid(raw) {
			row.Op.Value, row.Op.Type, row.Err = valueOf(raw)
		} else {
			row.Err = errNotUTF8
		}
		return emit(row)
	})
	if err != nil {
		return err
	}
	return s.expectEnd()
}
