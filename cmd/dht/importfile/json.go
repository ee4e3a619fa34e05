package importfile

import (
	"bufio"
	"errors"
	"fmt"
	"unicode/utf8"
)

// readJSON reads JSON objects that are concatenated or in arrays, with any indentation.
func readJSON(in *bufio.Reader, o *Options, emit func(Row) error) error {
	r := objectReader{jsonScanner: newJSONScanner(in, o), emit: emit}
	return r.eachRow(r.readObject)
}

// readWrappedArray reads the rows from a typical API response such as {"count":2,"users":[{…},{…}]}. It uses the
// member o.Rows if that is set, and otherwise the only array of objects.
func readWrappedArray(in *bufio.Reader, o *Options, emit func(Row) error) error {
	r := objectReader{jsonScanner: newJSONScanner(in, o), emit: emit}
	var arrays []string
	others := 0
	err := r.eachMember(func(name string, line int) error {
		hasRows := name == o.Rows
		if o.Rows == "" {
			hasRows = r.atArrayOfObjects()
		}
		if !hasRows {
			others++
			return r.skipValue()
		}

		arrays = append(arrays, name)
		if len(arrays) > 1 {
			return lineErrorf(line, "%w", errSeveralArrays(arrays))
		}
		return r.eachItem('[', ']', r.readObject)
	})

	switch {
	case err != nil:
		return err
	case len(arrays) == 0:
		return fmt.Errorf("the object has no field %.80q: check --rows", o.Rows)
	case others > 0 && o.Rows == "":
		o.warnf("importing only the rows in %.80q (%s), and skipping the object's other fields: if the whole file is one row, add --rows .",
			arrays[0], rowsFlag(arrays[0]))
	}

	o.leaveOut(unitField, others)
	return r.expectEnd()
}

// objectReader converts JSON objects into rows.
type objectReader struct {
	*jsonScanner
	emit    func(Row) error
	started bool
}

func (r *objectReader) readObject() error {
	line := r.line
	text, err := r.value()
	if err == errTooLarge {
		return r.emit(Row{Line: line, Err: err})
	}
	if err != nil {
		return err
	}

	row := objectRow(line, text, r.options)
	if row.Err != nil {
		obj, notObject := parseObject(text)
		if notObject != nil {
			row.Err = notObject
		}

		// If the first item is not a record, the others probably are not either. Stop instead of reporting each one.
		if !r.started && r.options.Key == "" && !isRecord(obj.names) {
			return lineErrorf(line, "%w", row.Err)
		}
	}

	r.started = true
	if row.Op.IsOfNoKey() {
		return nil
	}
	return r.emit(row)
}

// readMap reads one object, whose members are the keys and values.
func readMap(in *bufio.Reader, o *Options, emit func(Row) error) error {
	if o.Key != "" {
		return errors.New("--key does not apply to --format map, where the field names are the keys: leave --key out")
	}

	s := newJSONScanner(in, o)
	err := s.eachMember(func(name string, line int) error {
		row := Row{Line: line}
		row.Op.Key = name
		raw, err := s.value()
		switch {
		case err == errTooLarge:
			row.Err = err
		case err != nil:
			return err
		case !utf8.Valid(raw):
			row.Err = errNotUTF8
		default:
			row.Op.Value, row.Op.Type, row.Err = valueOf(raw)
		}
		return emit(row)
	})

	if err != nil {
		return err
	}
	return s.expectEnd()
}
