package sizes

import (
	"bytes"
	"slices"
	"sort"
)

// Tally finds the largest folders and keys directly below a prefix. Keys must arrive in byte order, so that each
// folder's keys are contiguous. Tally then needs memory only for the current folder and the largest entries.
type Tally struct {
	Prefix []byte
	// Delimiter ends the name of a folder. If it is nil, both '/' and ':' do. If it is empty, there are no folders.
	Delimiter []byte
	Limit     int // maximum length of Report.Largest

	report   Report
	name     []byte // name of the current folder or key
	isFolder bool
	size     Size
	deeper   majority // finds the subfolder with over half of all bytes
}

// Add counts a key, which must start with t.Prefix.
func (t *Tally) Add(key []byte, valueBytes int) {
	if !t.isFolder || !bytes.HasPrefix(key, t.name) {
		t.rankCurrent()
		name, isFolder := t.nameOf(key, t.Prefix)
		t.name = append(t.name[:0], name...)
		t.isFolder = isFolder
	}

	size := Size{Keys: 1, Bytes: int64(len(key) + valueBytes)}
	t.size.add(size)
	t.report.add(size)

	parent := t.name
	for depth := range maxDepth {
		name, isFolder := t.nameOf(key, parent)
		if !isFolder {
			break
		}
		t.deeper.add(depth, name, size)
		parent = name
	}
}

// nameOf returns the folder directly below parent that contains key, or key itself if there is no such folder.
func (t *Tally) nameOf(key, parent []byte) (name []byte, isFolder bool) {
	rest := key[len(parent):]
	at := -1
	if t.Delimiter == nil {
		at = bytes.IndexAny(rest, "/:")
	} else if len(t.Delimiter) > 0 {
		at = bytes.Index(rest, t.Delimiter)
	}

	if at < 0 {
		return key, false
	}
	return key[:len(parent)+at+max(len(t.Delimiter), 1)], true
}

// rankCurrent moves the current folder or key into the report.
func (t *Tally) rankCurrent() {
	size := t.size
	t.size = Size{}
	if size.Keys == 0 {
		return
	}

	r := &t.report
	rank := sort.Search(len(r.Largest), func(i int) bool { return r.Largest[i].Bytes < size.Bytes })
	if rank == t.Limit {
		t.addToRest(size)
		return
	}

	r.Largest = slices.Insert(r.Largest, rank, newEntry(bytes.Clone(t.name), t.isFolder, size))
	if len(r.Largest) > t.Limit {
		t.addToRest(r.Largest[t.Limit].Size)
		r.Largest = r.Largest[:t.Limit]
	}
}

func (t *Tally) addToRest(size Size) {
	t.report.Rest.Names++
	t.report.Rest.add(size)
}

// Progress returns the total so far.
func (t *Tally) Progress() Report { return Report{Size: t.report.Size} }

// Finish returns the final report. Add must not be called afterwards.
func (t *Tally) Finish() Report {
	t.rankCurrent()
	t.report.Most = t.deeper.find(t.report.Size)
	t.report.Done = true
	if t.report.Largest == nil {
		t.report.Largest = []Entry{} // encode an empty array for scripts, instead of omitting the member
	}
	return t.report
}
